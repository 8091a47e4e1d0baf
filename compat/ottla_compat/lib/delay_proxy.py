"""A TCP proxy that delays each chunk, for networks with latency and jitter. It needs no privileges.

python -m ottla_compat.lib.delay_proxy DELAY_MS JITTER_MS FROM_PORT:TO_PORT ...
"""

import asyncio
import contextlib
import functools
import random
import sys
import time


async def forward(reader, writer, delay):
    chunks = asyncio.Queue()

    async def read():
        with contextlib.suppress(OSError):
            while chunk := await reader.read(1 << 16):
                chunks.put_nowait((time.monotonic() + delay(), chunk))
        chunks.put_nowait((time.monotonic() + delay(), b""))

    reading = asyncio.create_task(read())
    with contextlib.suppress(OSError):
        while True:
            due, chunk = await chunks.get()
            await asyncio.sleep(due - time.monotonic())
            if not chunk:
                break
            writer.write(chunk)
            await writer.drain()
    reading.cancel()
    writer.close()


async def serve(port, delay, reader, writer):
    try:
        # The handshake takes one round trip.
        await asyncio.sleep(delay() + delay())
        upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", port)
    except OSError:
        return writer.close()
    await asyncio.gather(forward(reader, upstream_writer, delay), forward(upstream_reader, writer, delay))


async def main():
    mean, jitter = (int(ms) / 1000 for ms in sys.argv[1:3])
    delay = functools.partial(random.uniform, mean - jitter, mean + jitter)
    for pair in sys.argv[3:]:
        own, target = map(int, pair.split(":"))
        await asyncio.start_server(functools.partial(serve, target, delay), "127.0.0.1", own)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
