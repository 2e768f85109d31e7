import assert from "node:assert/strict";
import test from "node:test";

import { createApp } from "../src/app.js";

/** Creates the application with stand-ins for the database and the other handlers. A user's token is the name. */
function setUp(render = async () => Response.json({ html: "<p>Tea</p>", words: 1 })) {
  const values = new Map();
  const counted = [];
  const app = createApp({
    query(statement, author, id, json) {
      if (statement.startsWith("INSERT")) values.set(`${author}/${id}`, [[json]]);
      return values.get(`${author}/${id}`) ?? [];
    },
    usage: { addWords: (...call) => counted.push(call) },
    users: {
      identify(token) {
        if (token) return token;
        throw { payload: { tag: "denied" } };
      },
    },
    fetch: render,
  });
  const send = (token, path, body) =>
    app.request(path, { method: body ? "POST" : "GET", headers: token ? { authorization: `Bearer ${token}` } : {}, body });
  return { send, counted };
}

test("only its author reads a note", async () => {
  const { send, counted } = setUp();
  const note = await (await send("ada", "/notes", '{"text": "Tea"}')).json();
  assert.deepEqual(await (await send("ada", `/notes/${note.id}`)).json(), note);
  assert.equal((await send("bob", `/notes/${note.id}`)).status, 404);
  assert.equal((await send("", `/notes/${note.id}`)).status, 401);
  assert.deepEqual(counted, [["ada", note.id, 1]]);
});

test("invalid notes are refused", async () => {
  for (const body of ["text", "null", "{}", '{"text": 1}', '{"text": ""}']) {
    assert.equal((await setUp().send("ada", "/notes", body)).status, 400, body);
  }
});

test("a note that cannot be rendered is not counted", async () => {
  const { send, counted } = setUp(async () => new Response("", { status: 502 }));
  assert.equal((await send("ada", "/notes", '{"text": "Tea"}')).status, 503);
  assert.deepEqual(counted, []);
});
