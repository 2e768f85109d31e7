// What ordinary Hono applications do.
import { Hono } from "hono";
import { html } from "hono/html";
import { serveStatic } from "hono/serve-static";
import { streamSSE } from "hono/streaming";

async function sha256(file) {
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", await file.arrayBuffer()));
  return Array.from(digest, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export function createApp({ env, readFile }) {
  const settings = [env.GREETING ?? "default", (env.SECRET_KEY ?? "default").length];
  const app = new Hono();
  app.get("/", (c) => c.text(`Hello, ${c.req.query("name")}!\n`));
  app.get("/settings", (c) => c.json(settings));
  app.get("/random", (c) => c.text(String(Math.random())));
  app.use("/static/*", serveStatic({ root: "/app", getContent: readFile }));
  app.get("/page", (c) => {
    const template = new TextDecoder().decode(readFile("/app/templates/page.html"));
    return c.html(template.replace("{{ name }}", () => html`${c.req.query("name")}`));
  });
  app.get("/client", (c) => {
    return c.json([c.req.header("x-forwarded-for") ?? "127.0.0.1", new URL(c.req.url).protocol.slice(0, -1)]);
  });
  app.post("/upload", async (c) => c.text(await sha256((await c.req.parseBody()).file)));
  app.post("/form", async (c) => {
    const form = await c.req.raw.formData().catch(() => null);
    return c.json(form && Array.from(form, ([name, value]) => [name, value.name ?? value, value.type]));
  });
  app.get("/events", (c) =>
    streamSSE(c, async (stream) => {
      await stream.writeSSE({ data: "1" });
      await stream.sleep(1_000 * c.req.query("pause"));
      await stream.writeSSE({ data: "2" });
    }),
  );
  return app;
}
