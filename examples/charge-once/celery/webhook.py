"""Records the results that the provider reports: `gunicorn --preload webhook:app`."""

import database
import provider
from flask import Flask, request
from settings import setting

SECRET = setting("STRIPE_WEBHOOK_SECRET")
database.check_schema()
app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 1_000_000


@app.post("/webhook")
def receive() -> tuple[str, int]:
    """Records an event. It needs no lock, because `record_result` ignores a repeated result."""
    signature = request.headers.get("Stripe-Signature", "")
    try:
        result = provider.parse_event(request.get_data(), signature, SECRET)
    except ValueError as error:
        app.logger.warning("rejected a webhook: %s", error)
        return "invalid event", 400
    if result is not None:
        database.record_result(result)
    return "", 204
