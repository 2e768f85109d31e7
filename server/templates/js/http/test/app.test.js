import assert from "node:assert/strict";
import test from "node:test";

import { createApp } from "../src/app.js";

test("greets by name", async () => {
  const response = await createApp({ env: {} }).request("/?name=Ada");
  assert.equal(await response.text(), "Hello, Ada!\n");
});

test("unknown pages are not found", async () => {
  assert.equal((await createApp({ env: {} }).request("/nothing")).status, 404);
});
