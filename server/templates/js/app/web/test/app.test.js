import assert from "node:assert/strict";
import test from "node:test";

import { createApp } from "../src/app.js";

test("shows the greeting", async () => {
  const response = await createApp({ greet: (name) => `Hi, ${name}!` }).request("/?name=Ada");
  assert.equal(await response.text(), "Hi, Ada!\n");
});

test("is unavailable without the greeter", async (t) => {
  t.mock.method(console, "error", () => {});
  const greet = () => {
    throw new Error("unreachable");
  };
  assert.equal((await createApp({ greet }).request("/")).status, 503);
});
