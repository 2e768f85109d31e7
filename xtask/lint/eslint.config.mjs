import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["**/.venv/", "**/build/"] },
  js.configs.recommended,
  // A component has the globals of a service worker, and none of Node.js.
  { files: ["**/src/**", "**/applications/**"], languageOptions: { globals: globals.serviceworker } },
  { files: ["**/test/**"], languageOptions: { globals: globals.nodeBuiltin } },
  { files: ["**/tracers/**", "**/splits/**"], languageOptions: { globals: globals.node } },
];
