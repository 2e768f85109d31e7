import { Hono } from "hono";
import { HTTPException } from "hono/http-exception";

/** Returns a text field of the request's JSON body. */
async function field(c, name, lengthMax) {
  const value = (await c.req.json().catch(() => null))?.[name];
  if (typeof value === "string" && value.length > 0 && value.length <= lengthMax) return value;
  throw new HTTPException(400, { message: `"${name}" must be a text of 1 to ${lengthMax} characters` });
}

function errorResponse(error, c) {
  if (error instanceof HTTPException) return c.json({ error: error.message }, error.status);
  if (error.payload?.tag === "denied") return c.json({ error: "wrong password or token" }, 401);
  console.error(JSON.stringify(error.payload) ?? error.message);
  return c.json({ error: "try again later" }, 503);
}

/** Creates the web application. */
export function createApp({ query, usage, users, fetch }) {
  const app = new Hono();
  const userOf = (c) => users.identify(c.req.header("authorization")?.replace(/^Bearer /i, "") ?? "");

  app.notFound((c) => c.json({ error: "not found" }, 404));
  app.onError(errorResponse);
  // What an imported function throws is no instance of `Error`, so `onError` does not get it.
  app.use((c, next) => next().catch((error) => errorResponse(error, c)));

  app.post("/login", async (c) => {
    const token = users.logIn(await field(c, "user", 100), await field(c, "password", 100));
    return c.json({ token });
  });

  app.get("/me", (c) => {
    const user = userOf(c);
    return c.json({ user, words: users.words(user) });
  });

  app.post("/notes", async (c) => {
    const user = userOf(c);
    const rendered = await fetch("http://render.cleave.internal/render", {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ text: await field(c, "text", 10_000) }),
    });
    if (!rendered.ok) throw new Error(`render responded with ${rendered.status}`);
    const note = { id: crypto.randomUUID(), ...(await rendered.json()) };
    query("INSERT INTO notes VALUES (?, ?, ?)", user, note.id, JSON.stringify(note));
    usage.addWords(user, note.id, note.words);
    return c.json(note, 201);
  });

  app.get("/notes/:id{[0-9a-f-]{36}}", (c) => {
    const [row] = query("SELECT json FROM notes WHERE author = ? AND id = ?", userOf(c), c.req.param("id"));
    return row ? c.body(row[0], 200, { "content-type": "application/json" }) : c.notFound();
  });

  return app;
}
