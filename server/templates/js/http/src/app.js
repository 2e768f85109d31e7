import { Hono } from "hono";

/** Creates the web application. `env` has the settings of the handler, and `readFile(path)` reads its files. */
export function createApp({ env }) {
  const greeting = env.GREETING ?? "Hello";
  const app = new Hono();
  app.get("/", (c) => c.text(`${greeting}, ${c.req.query("name") ?? "stranger"}!\n`));
  app.post("/echo", async (c) => c.text(await c.req.text()));
  return app;
}
