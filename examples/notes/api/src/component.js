// The component: passes each HTTP request to the application.
import * as usage from "local:accounts/usage@0.1.0";
import * as users from "local:accounts/users@0.1.0";
import { Connection } from "spin:sqlite/sqlite@3.0.0";
import { createApp } from "./app.js";

/** Runs a statement with strings as its parameters. Returns its rows as arrays. */
function query(statement, ...strings) {
  const { rows } = Connection.open("notes").execute(statement, strings.map((val) => ({ tag: "text", val })));
  return rows.map((row) => row.values.map((value) => value.val));
}

const app = createApp({ query, usage, users, fetch: (url, options) => fetch(url, options) });
addEventListener("fetch", (event) => event.respondWith(app.fetch(event.request)));
