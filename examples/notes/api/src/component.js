// The component: passes each HTTP request to the application.
import * as store from "cleave:state/store@0.1.0";
import * as usage from "local:accounts/usage@0.1.0";
import * as users from "local:accounts/users@0.1.0";
import { createApp } from "./app.js";

const app = createApp({ store, usage, users, fetch: (url, options) => fetch(url, options) });
addEventListener("fetch", (event) => event.respondWith(app.fetch(event.request)));
