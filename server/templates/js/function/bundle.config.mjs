export default {
  // Packages are bundled. Interfaces, such as "shop:catalog/catalog@0.1.0", are connected when the component runs.
  external: [/^[a-z0-9-]+:[a-z0-9-]+\/[a-z0-9-]+(@|$)/],
  // Selects the `console` of `src/console.js`. That of jco would add an import that Cleave does not have.
  transform: { define: { console: "globalThis.console" } },
};
