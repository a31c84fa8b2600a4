export { backBefore, safety } from '../first-steps.ts';
