"""A local stand-in for the parts of Stripe's API that these projects use. It keeps its data in memory.

It follows Stripe's documentation of PaymentIntents, idempotent requests and webhook signatures.
It has not been compared with a real account.
"""

import argparse
import hmac
import json
import os
import threading
import time
import urllib.request
import uuid
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlsplit

Json = dict[str, Any]
Reply = tuple[int, Json]

KEY_SECONDS = 24 * 60 * 60
#: The final status for each test payment method. A bank account is `processing` at first.
OUTCOMES = {
    "pm_card_visa": "succeeded",
    "pm_card_visa_chargeDeclined": "requires_payment_method",
    "pm_card_requiresAction": "requires_action",  # Stripe has no test method with this name.
    "pm_usBankAccount_success": "succeeded",
    "pm_usBankAccount_insufficientFunds": "requires_payment_method",
}
EVENTS = {
    "succeeded": "payment_intent.succeeded",
    "requires_payment_method": "payment_intent.payment_failed",
    "requires_action": "payment_intent.requires_action",
    "processing": "payment_intent.processing",
}


def error(status: int, kind: str, message: str, **details: object) -> Reply:
    """Returns an error reply in Stripe's format."""
    return status, {"error": {"type": kind, "message": message, **details}}


@dataclass(slots=True)
class FirstRequest:
    """The first request with an idempotency key. It has no reply while it is running."""

    parameters: dict[str, str]
    received_at: float
    reply: Reply | None = None


class FakeStripe(ThreadingHTTPServer):
    """Listens on loopback. Each charge takes `delay` seconds."""

    request_queue_size = 256

    def __init__(self, port: int, delay: float, webhook_url: str | None, webhook_secret: str) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.delay, self.webhook_url, self.webhook_secret = delay, webhook_url, webhook_secret
        self.intents: list[Json] = []
        self.requests: dict[str, FirstRequest] = {}
        self.lock = threading.Lock()

    def create_once(self, key: str, parameters: dict[str, str]) -> Reply:
        """Handles the first request with `key`, and replays its reply for 24 hours, even an error."""
        # An invalid request is not stored.
        if "currency" not in parameters:
            return error(400, "invalid_request_error", "The parameter currency is missing.")
        if parameters.get("payment_method") not in OUTCOMES:  # For example, a removed card.
            message = f"No such PaymentMethod. The stand-in has {', '.join(OUTCOMES)}."
            return error(400, "invalid_request_error", message, code="resource_missing")
        if int(parameters.get("amount", 0)) < 50:
            message = "The amount must be at least 50 cents."
            return error(400, "invalid_request_error", message, code="amount_too_small")
        request = FirstRequest(parameters, time.time())
        with self.lock:
            first = self.requests.get(key)
            if first is None or request.received_at - first.received_at >= KEY_SECONDS:
                first = self.requests[key] = request
        if first is request:
            first.reply = self.create(parameters)
        elif first.parameters != parameters:
            return error(400, "idempotency_error", "This key was used with other parameters.")
        message = "Another request with this key is in progress."
        return first.reply or error(
            409, "invalid_request_error", message, code="idempotency_key_in_use"
        )

    def create(self, parameters: dict[str, str]) -> Reply:
        """Creates a PaymentIntent, and charges it if the request confirms it."""
        method = parameters["payment_method"]
        is_card = method.startswith("pm_card")
        intent: Json = {
            "id": f"pi_{uuid.uuid4().hex}",
            "object": "payment_intent",
            "amount": int(parameters["amount"]),
            "created": int(time.time()),
            "customer": parameters.get("customer"),
            "metadata": {k[9:-1]: v for k, v in parameters.items() if k.startswith("metadata[")},
            "status": OUTCOMES[method] if is_card else "processing",
        }
        self.intents.append(intent)
        if parameters.get("confirm", "").lower() != "true":
            intent["status"] = "requires_confirmation"
            return 200, intent
        self.report(intent)
        time.sleep(self.delay)
        self.emit(dict(intent))
        reply = dict(intent)
        if not is_card:
            threading.Timer(self.delay, self.settle, (intent, OUTCOMES[method])).start()
        if reply["status"] == "requires_payment_method":
            message = "Your card was declined."
            return error(402, "card_error", message, code="card_declined", payment_intent=reply)
        return 200, reply

    def settle(self, intent: Json, status: str) -> None:
        """Ends the processing of a bank payment."""
        intent["status"] = status
        self.report(intent)
        self.emit(dict(intent))

    def list_intents(self, query: dict[str, str]) -> Reply:
        """Returns one page of PaymentIntents, newest first."""
        customer, limit = query.get("customer"), int(query.get("limit", 10))
        found = [each for each in self.intents[::-1] if customer in (None, each["customer"])]
        if "starting_after" in query:
            found = found[[each["id"] for each in found].index(query["starting_after"]) + 1 :]
        page = {"data": found[:limit], "has_more": len(found) > limit}
        return 200, {"object": "list", "url": "/v1/payment_intents", **page}

    def retrieve_customer(self, customer: str) -> Reply:
        """Returns a customer. The stand-in can charge any customer, so every customer exists."""
        return 200, {"id": customer, "object": "customer"}

    def report(self, intent: Json) -> None:
        """Prints a new or changed PaymentIntent."""
        name = intent["metadata"].get("attempt", intent["id"])
        with self.lock:  # Concurrent requests would mix their lines.
            print(name, intent["amount"], intent["status"], flush=True)

    def emit(self, intent: Json) -> None:
        """Sends the intent's event in the background, so it can arrive before or after the reply."""
        if self.webhook_url:
            threading.Thread(target=self.send_event, args=(intent,), daemon=True).start()

    def send_event(self, intent: Json) -> None:
        """Posts a signed event, and retries with a growing delay until the endpoint accepts it."""
        event = {"id": f"evt_{uuid.uuid4().hex}", "object": "event", "type": EVENTS[intent["status"]]}
        body = json.dumps({**event, "data": {"object": intent}}).encode()
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for retry in range(10):
            now = int(time.time())
            signature = hmac.new(self.webhook_secret.encode(), b"%d.%s" % (now, body), "sha256")
            headers = {"Stripe-Signature": f"t={now},v1={signature.hexdigest()}"}
            headers["Content-Type"] = "application/json"
            try:
                request = urllib.request.Request(str(self.webhook_url), body, headers)
                opener.open(request, timeout=10).close()
                return
            except OSError as failure:
                print(f"the webhook failed: {failure}", flush=True)
                time.sleep(2**retry)


class Handler(BaseHTTPRequestHandler):
    """Creates and lists PaymentIntents, and retrieves customers."""

    server: FakeStripe
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        """Creates a PaymentIntent. A request without an idempotency key always creates one."""
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        # A client that is killed can send only a part of its request.
        if len(body) == length and self._has_known_path():
            key = self.headers.get("Idempotency-Key") or uuid.uuid4().hex
            self._send(*self.server.create_once(key, dict(parse_qsl(body.decode()))))

    def do_GET(self) -> None:
        """Retrieves a customer, or lists PaymentIntents."""
        directory, _, customer = urlsplit(self.path).path.rpartition("/")
        if directory == "/v1/customers":
            self._send(*self.server.retrieve_customer(customer))
        elif self._has_known_path():
            self._send(*self.server.list_intents(dict(parse_qsl(urlsplit(self.path).query))))

    def handle(self) -> None:
        """Serves a connection until its client disconnects or is killed."""
        try:
            super().handle()
        except ConnectionError:
            self.close_connection = True

    def _has_known_path(self) -> bool:
        if urlsplit(self.path).path == "/v1/payment_intents":
            return True
        self._send(*error(404, "invalid_request_error", "The stand-in does not have this path."))
        return False

    def _send(self, status: int, reply: Json) -> None:
        body = json.dumps(reply).encode()
        self.send_response_only(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    """Serves until the process is stopped."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=12111)
    parser.add_argument("--delay", type=float, default=3, help="seconds per charge; default: 3")
    parser.add_argument("--webhook-url", help="send events here, signed with STRIPE_WEBHOOK_SECRET")
    options = parser.parse_args()
    secret = os.environ.get("STRIPE_WEBHOOK_SECRET", "").strip()
    if options.webhook_url and not secret:
        parser.error("--webhook-url needs the environment variable STRIPE_WEBHOOK_SECRET")
    server = FakeStripe(options.port, options.delay, options.webhook_url, secret)
    print(f"listening on http://127.0.0.1:{options.port}", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
