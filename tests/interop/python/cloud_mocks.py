"""Mocks of three object stores, of the services that issue their credentials, and of proxies."""

import json
import re
import select
import socket
import socketserver
import ssl
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit

HOST = "127.0.0.1"
MODIFIED = "Sun, 27 Dec 2026 12:00:00 GMT"
# Clients renew credentials about five minutes before their end, so these last a second or two.
LIFETIME_SECONDS = {"aws": 302, "azure": 302, "google": 242}


class Cloud(ThreadingHTTPServer):
    """Serves the bucket `backups`, and accepts only the tokens that have not expired."""

    def __init__(self, certificate=None):
        super().__init__((HOST, 0), CloudHandler)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            self.socket = context.wrap_socket(self.socket, True, do_handshake_on_connect=False)
        self.address = f"{HOST}:{self.server_port}"
        self.url = f"http{'s' if certificate else ''}://{self.address}"
        self.objects = {}
        self.lock = threading.Lock()
        self.issued = 0
        self.valid = {"static"}
        # The identity that each request for credentials has presented.
        self.identities = []
        self.last_put = None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def issue(self, identity):
        self.issued += 1
        self.identities.append(identity)
        self.valid.add(f"token-{self.issued}")
        return f"token-{self.issued}"

    def expire_all(self):
        with self.lock:
            self.valid.clear()

    def handle_error(self, request, client_address):
        """Clients are killed, and refuse certificates."""


class CloudHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def respond(self, status, body=b"", headers=()):
        body = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        standard = [("Content-Length", len(body)), ("ETag", '"1"'), ("Last-Modified", MODIFIED)]
        for name, value in [*standard, *headers]:
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def serve(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        url = urlsplit(self.path)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        with self.server.lock:
            if self.headers["Host"].startswith("backups."):
                self.serve_bucket(unquote(url.path), query, body)
            elif url.path.startswith("/backups"):
                self.serve_bucket(unquote(url.path).removeprefix("/backups"), query, body)
            else:
                self.respond(200, self.credentials(url.path, query, body))

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def credentials(self, path, query, body):
        if path == "/latest/api/token":
            return "session"
        if path == "/latest/meta-data/iam/security-credentials/":
            return "role"
        if path.startswith("/computeMetadata/"):
            return self.oauth("google", self.headers["Metadata-Flavor"])
        if path == "/tenant/oauth2/v2.0/token":
            form = parse_qs(body.decode())
            return self.oauth("azure", (form.get("client_assertion") or form["client_secret"])[0])
        if path == "/identity":
            return self.oauth("azure", query["client_id"])
        identity = query.get("WebIdentityToken") or self.headers["Authorization"]
        end = datetime.now(UTC) + timedelta(seconds=LIFETIME_SECONDS["aws"])
        token = self.server.issue(identity or self.headers["X-aws-ec2-metadata-token"])
        fields = {"AccessKeyId": token, "SecretAccessKey": "s", "Expiration": end.isoformat()}
        if query.get("Action") != "AssumeRoleWithWebIdentity":
            return json.dumps({**fields, "Token": token})
        xml = "".join(f"<{k}>{v}</{k}>" for k, v in {**fields, "SessionToken": token}.items())
        result = "AssumeRoleWithWebIdentityResult"
        return f"<Response><{result}><Credentials>{xml}</Credentials></{result}></Response>"

    def oauth(self, cloud, identity):
        seconds = LIFETIME_SECONDS[cloud]
        end = str(int(datetime.now(UTC).timestamp()) + seconds)
        token = self.server.issue(identity)
        return json.dumps({"access_token": token, "expires_in": seconds, "expires_on": end})

    def serve_bucket(self, path, query, body):
        key, objects = path.lstrip("/"), self.server.objects
        token = re.match(r"(?:Bearer |AWS4-HMAC-SHA256 Credential=)([^/]+)", self.login())
        if not token or token[1] not in self.server.valid:
            self.respond(400, "<Error><Code>ExpiredToken</Code></Error>")
        elif not key:
            self.respond(200, self.listing(query))
        elif self.command == "PUT" and key in objects:
            self.respond(412)
        elif self.command == "PUT":
            objects[key] = body
            self.server.last_put = self.headers
            self.respond(200)
        elif key not in objects:
            self.respond(404, "<Error><Code>NoSuchKey</Code></Error>")
        else:
            self.respond(200, objects.pop(key)[:0] if self.command == "DELETE" else objects[key])

    def login(self):
        return self.headers.get("Authorization", "")

    def listing(self, query):
        objects = sorted(self.server.objects.items())
        found = [(key, len(body)) for key, body in objects if key.startswith(query["prefix"])]
        if query.get("comp") != "list":
            time = "<LastModified>2026-12-27T12:00:00Z</LastModified>"
            rows = (f"<Contents><Key>{k}</Key><Size>{n}</Size>{time}</Contents>" for k, n in found)
            return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>"
        rows = (
            f"<Blob><Name>{key}</Name><Properties><Last-Modified>{MODIFIED}</Last-Modified>"
            f"<Content-Length>{size}</Content-Length><Content-Type>a/b</Content-Type>"
            "</Properties></Blob>"
            for key, size in found
        )
        return f"<EnumerationResults><Blobs>{''.join(rows)}</Blobs></EnumerationResults>"


class Proxy(socketserver.ThreadingTCPServer):
    """An HTTP and SOCKS5 proxy. It passes each connection to one port, whatever its target is."""

    daemon_threads = True

    def __init__(self, port):
        super().__init__((HOST, 0), ProxyHandler)
        self.address = f"{HOST}:{self.server_address[1]}"
        self.port = port
        # The first request of each connection.
        self.requests = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        """Clients are killed."""


class ProxyHandler(socketserver.BaseRequestHandler):
    def handle(self):
        client = self.request
        with socket.create_connection((HOST, self.server.port)) as server:
            first = client.recv(1 << 16)
            if first.startswith(b"\x05"):
                client.sendall(b"\x05\x00")
                first = client.recv(512)
                client.sendall(b"\x05\x00\x00\x01" + bytes(6))
            elif first.startswith(b"CONNECT"):
                client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            else:
                server.sendall(first)
            self.server.requests.append(first)
            while True:
                source = select.select([client, server], [], [])[0][0]
                if not (data := source.recv(1 << 16)):
                    return
                (server if source is client else client).sendall(data)
