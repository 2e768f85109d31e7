// The component: passes each HTTP request to the application.
import { createApp } from "./app.js";
import { readEnv, readFile } from "./cleave.js";

addEventListener("fetch", (event) => {
  // An instance answers one request. The settings are not known earlier.
  const env = readEnv();
  event.respondWith(createApp({ env, readFile }).fetch(event.request, env));
});
