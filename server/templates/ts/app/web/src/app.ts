import { Hono } from "hono";

/** Creates the web application. `greet` calls the other handler, and tests replace it. */
export function createApp({ greet }: { greet(name: string): string }): Hono {
  const app = new Hono();

  app.get("/", (c) => {
    try {
      return c.text(`${greet(c.req.query("name") ?? "")}\n`);
    } catch (error) {
      console.error("greeter failed:", (error as { payload?: unknown }).payload ?? error);
      return c.text("Try again later.\n", 503);
    }
  });

  return app;
}
