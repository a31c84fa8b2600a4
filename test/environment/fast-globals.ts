/**
 * Jest's Node environment with an ordinary global object. Jest puts a proxy behind the global object, so every use of
 * a name such as `Math` or `Buffer` leaves optimised code, which slows down parsers and simulations.
 */
import vm from 'node:vm';
import { TestEnvironment } from 'jest-environment-node';

export class FastGlobalsEnvironment extends TestEnvironment {
  constructor(...settings: ConstructorParameters<typeof TestEnvironment>) {
    // Jest has no option for this, and creates the context in its constructor.
    const { createContext } = vm;
    vm.createContext = () => createContext(vm.constants.DONT_CONTEXTIFY);
    try {
      super(...settings);
    } finally {
      vm.createContext = createContext;
    }
  }
}
