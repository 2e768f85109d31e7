export default {
  // Packages are bundled. Interfaces, such as "shop:catalog/catalog@0.1.0", are connected when the component runs.
  external: [/^[a-z0-9-]+:[a-z0-9-]+\/[a-z0-9-]+(@|$)/],
  transform: { jsx: { importSource: "hono/jsx" } },
};
