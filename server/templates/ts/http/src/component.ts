// The component: passes each HTTP request to the application.
import { createApp } from "./app.ts";
import { readEnv, readFile } from "./cleave.js";

addEventListener("fetch", (event) => {
  const fetchEvent = event as FetchEvent;
  // An instance answers one request. The settings are not known earlier.
  const env = readEnv();
  fetchEvent.respondWith(createApp({ env, readFile }).fetch(fetchEvent.request, env));
});
