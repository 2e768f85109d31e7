import { Hono } from "hono";

/** The settings and the files of the handler. */
export interface Host {
  env: Record<string, string | undefined>;
  readFile(path: string): Uint8Array<ArrayBuffer> | null;
}

/** Creates the web application. */
export function createApp({ env }: Host): Hono {
  const greeting = env.GREETING ?? "Hello";
  const app = new Hono();
  app.get("/", (c) => c.text(`${greeting}, ${c.req.query("name") ?? "stranger"}!\n`));
  app.post("/echo", async (c) => c.text(await c.req.text()));
  return app;
}
