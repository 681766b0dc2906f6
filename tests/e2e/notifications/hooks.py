"""Webhooks on the ports 9000 (HTTP) and 9443 (HTTPS).

Appends the body of each request for /NAME/... to the file NAME, or without a body its sender.
"hanging" never responds, and "flaky" refuses its first request.
"""

import os
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

os.chdir(sys.argv[1])
refusals = {"flaky": 503}


class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        name = self.path.split("/")[1]
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        if name == "hanging":
            threading.Event().wait()
        status = refusals.pop(name, 204)
        if status == 204:
            with open(name, "a", encoding="utf-8") as file:
                print(body or self.client_address[0], file=file)
        self.send_response(status)
        self.end_headers()

    do_GET = do_POST

    def log_message(self, *_):
        pass


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("cert.pem", "key.pem")
secure = ThreadingHTTPServer(("", 9443), Hook)
secure.socket = tls.wrap_socket(secure.socket, server_side=True)
threading.Thread(target=secure.serve_forever).start()
ThreadingHTTPServer(("", 9000), Hook).serve_forever()
