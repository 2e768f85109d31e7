"""A shop for `cargo xtask bench record`. It prints its port, and exits at the end of its input."""

import resource
import sys
import threading
import time

import flask
import orders
from waitress import create_server


def usage() -> dict[str, float]:
    return {"cpu_us": time.process_time() * 1e6, "memory_kb": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss}


app = flask.Flask(__name__)
app.get("/carts/<int:number>")(orders.cart)
app.get("/usage")(usage)

server = create_server(app, host="127.0.0.1", port=0, threads=2)
threading.Thread(target=server.run, daemon=True).start()
print(server.effective_port, flush=True)
sys.stdin.read()
