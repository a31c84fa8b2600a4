import TestRunner from 'jest-runner';

/** Runs one file at a time, because a machine has only one lab. */
export default class SerialRunner extends TestRunner {
  isSerial = true;
}
