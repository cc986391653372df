"""An HTTP server that takes what webhooks post."""

import dataclasses
import email.message
import http.server
import json
import threading
import urllib.parse


@dataclasses.dataclass
class Post:
    query: dict
    headers: email.message.Message
    body: bytes

    @property
    def json(self):
        return json.loads(self.body)


class Receiver(http.server.ThreadingHTTPServer):
    """`posts` has all that came. It answers with `status` and `text`, and hangs while `answers` is cleared."""

    def __init__(self, text="ok"):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/secret-path"
        self.posts, self.status, self.text = [], 200, text
        self.answers = threading.Event()
        self.answers.set()
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()

    def __exit__(self, *_):
        self.answers.set()
        self.shutdown()
        self.server_close()


class _Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
        self.server.posts.append(Post(query, self.headers, self.rfile.read(int(self.headers["Content-Length"]))))
        self.server.answers.wait()
        try:
            self.send_response(self.server.status)
            self.end_headers()
            self.wfile.write(self.server.text.encode())
        except ConnectionError:
            pass  # the sender has given up

    def log_message(self, *_):
        pass
