"""An HTTP server that serves the files in a directory."""

import http.server
import re


class Files(http.server.BaseHTTPRequestHandler):
    """Serves `server.folder` under /ranges/, which honors Range headers, and under /whole/, which ignores them."""

    def do_HEAD(self):
        _, mode, name = self.path.split("/", 2)
        file = self.server.folder / name
        if not file.is_file():
            self.send_error(404)
            return b""
        content = file.read_bytes()
        size = len(content)
        wanted = re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", ""))
        if mode == "ranges" and wanted and size > 0:
            first = int(wanted[1])
            content = content[first : int(wanted[2] or size) + 1]
            self.send_response(206)
            self.send_header("Content-Range", f"bytes {first}-{first + len(content) - 1}/{size}")
        else:
            self.send_response(200)
        self.send_header("ETag", f'"{file.stat().st_mtime_ns}"')
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        return content

    def do_GET(self):
        self.server.gets += 1
        self.wfile.write(self.do_HEAD())

    def log_message(self, *args):
        pass


class Server(http.server.ThreadingHTTPServer):
    """A threaded HTTP server that counts GET requests in `gets`."""

    request_queue_size = 128
    gets = 0

    def handle_error(self, request, address):
        """Suppress the traceback that is printed when a client disconnects."""
