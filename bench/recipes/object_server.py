"""A minimal object store on loopback: python object_server.py FOLDER SECONDS.

It prints its port, and answers GET /BUCKET/KEY with the file FOLDER/KEY after a delay. It ignores signatures, so it
serves urllib and boto3 alike. A real S3 server would take much of the CPU time that the loaders need.
"""

import asyncio
import sys
from contextlib import closing, suppress
from pathlib import Path


async def serve(folder: Path, delay: float) -> None:
    files = {str(file.relative_to(folder)): file for file in folder.rglob("*") if file.is_file()}

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                path = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
                file = files.get(path[1:].partition("/")[2])
                status, body = (b"200 OK", file.read_bytes()) if file else (b"404 Not Found", b"")
                await asyncio.sleep(delay)
                writer.write(b"HTTP/1.1 %b\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body))

    server = await asyncio.start_server(answer, "127.0.0.1", 0, backlog=1024)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(Path(sys.argv[1]), float(sys.argv[2])))
