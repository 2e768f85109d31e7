// The component: passes each HTTP request to the application, and connects that with the handler `greeter`.
import { greet } from "local:greeter/greeter@0.1.0";

import { createApp } from "./app.ts";
import { readEnv } from "./cleave.js";

const app = createApp({ greet });

addEventListener("fetch", (event) => {
  const fetchEvent = event as FetchEvent;
  // Routes find the settings of the handler in `c.env`.
  fetchEvent.respondWith(app.fetch(fetchEvent.request, readEnv()));
});
