"""Times calls to the peer, for the estimates of a recording. `call_costs.rs` reads its line of JSON.

The arguments are the port of the peer, and the libraries that the recorded program used.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from _cleave_record.remote import Client

SECONDS = 2.5
TURNS_MIN = 3
# Number of calls in a loop, and of calls at the same time.
CALLS = 8
PAUSE_SECONDS = 0.01

SMALL = [{"id": 1, "name": "item 1", "price": 9.5}]
ROWS = [{"id": index, "name": f"item {index}", "price": index / 4} for index in range(2_000)]
TEXT = ["A line of a long text, with a break after it.\n" * 8_000]


async def measure(client: Client, is_async: bool) -> dict[str, object]:
    threads = ThreadPoolExecutor(CALLS)

    async def timed(values: object) -> int:
        start = time.perf_counter_ns()
        await client.call_async(values) if is_async else client.call(values)
        return time.perf_counter_ns() - start

    async def timed_at_once() -> int:
        start = time.perf_counter_ns()
        if is_async:
            await asyncio.gather(*map(client.call_async, [SMALL] * CALLS))
        else:
            list(threads.map(client.call, [SMALL] * CALLS))
        return (time.perf_counter_ns() - start) // CALLS

    await timed_at_once()
    times: dict[str, list[int]] = {kind: [] for kind in ("bare", "warm", "cold", "parallel", "rows", "text")}
    deadline = time.monotonic() + SECONDS
    # The kinds take turns, so that a busy moment of the machine hits them alike.
    while len(times["cold"]) < TURNS_MIN or time.monotonic() < deadline:
        time.sleep(PAUSE_SECONDS)
        times["cold"].append(await timed(SMALL))
        times["warm"] += [await timed(SMALL) for _ in range(CALLS)]
        times["bare"] += [await timed(None) for _ in range(CALLS)]
        times["parallel"].append(await timed_at_once())
        times["rows"].append(await timed(ROWS))
        times["text"].append(await timed(TEXT))

    name = client.async_name if is_async else client.name
    return {"client": name, "rows_bytes": client.call(ROWS), "text_bytes": client.call(TEXT), **times}


if __name__ == "__main__":
    port, *libraries = sys.argv[1:]
    print(json.dumps(asyncio.run(measure(Client(int(port), libraries), "starlette" in libraries))))
