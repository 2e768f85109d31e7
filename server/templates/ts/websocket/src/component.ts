// The component: Cleave calls it for each event of a WebSocket connection. Everybody is told the greeting for each name
// that a client sends.
import { broadcast, join, type Message } from "cleave:websocket/connections@0.1.0";

import { greet } from "./greeting.ts";

const GROUP = "everybody";

export const events = {
  onOpen(connection: string) {
    join(connection, GROUP);
    // The further events get `data`. Variables do not last from one event to the next.
    return { protocol: undefined, data: "" };
  },

  onMessage(_connection: string, _data: string, message: Message) {
    if (message.tag === "text") {
      broadcast(GROUP, { tag: "text", val: greet(message.val) }, undefined);
    }
  },

  onClose() {},
};
