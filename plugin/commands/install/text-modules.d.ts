/** Manifests, the script and the page travel inside the program: esbuild and Jest both read such a file as its text. */
declare module '*.yaml' {
  const text: string;
  export default text;
}
declare module '*.html' {
  const text: string;
  export default text;
}
declare module '*.sh' {
  const text: string;
  export default text;
}
