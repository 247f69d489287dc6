"""Calls Stripe. To use another provider, replace this file."""

import logging

import stripe
from database import Payment, Result
from names import parse_name
from settings import STRIPE_API_KEY, STRIPE_API_URL

# Any other status, such as `processing` or `requires_action`, is pending until a webhook reports more.
RESULTS = {"succeeded": "paid", "requires_payment_method": "declined", "canceled": "declined"}
api = stripe.StripeClient(
    STRIPE_API_KEY or "sk_test_local",
    base_addresses={"api": STRIPE_API_URL},
    http_client=stripe.RequestsClient(timeout=20),
    max_network_retries=0,  # The queue retries the job.
)


def charge(payment: Payment, key: str) -> str:
    """Returns the attempt's result. After an error, the card may have been charged."""
    try:
        intent = api.v1.payment_intents.create(
            {
                "amount": payment.amount,
                "currency": "usd",
                "customer": payment.customer,
                "payment_method": payment.payment_method,
                "confirm": True,
                "off_session": True,
                "metadata": {"attempt": key},  # For the webhook and resolve.py.
            },
            {"idempotency_key": key},
        )
    except stripe.CardError:
        return "declined"
    except stripe.InvalidRequestError as error:  # A retry would get the same reply.
        logging.error("%s was rejected: %s", key, error)
        return "rejected"
    return RESULTS.get(intent.status, "pending")


def parse_event(body: bytes, signature: str, secret: str) -> Result | None:
    """Returns the result in an event, if any. Raises `ValueError` for an invalid signature."""
    try:
        event = api.construct_event(body, signature, secret)
    except stripe.SignatureVerificationError as error:
        raise ValueError("the signature does not match STRIPE_WEBHOOK_SECRET, or is too old") from error
    kinds = ("payment_intent.succeeded", "payment_intent.payment_failed", "payment_intent.canceled")
    if event.type not in kinds:
        return None
    intent = event.to_dict()["data"]["object"]
    if (name := intent["metadata"].get("attempt")) is None:
        return None  # Another application made this charge.
    if (attempt := parse_name(name)) is None:
        logging.error("ignored an event with the unrecognized name %s", name)
        return None
    return Result(*attempt, intent["amount"], RESULTS.get(intent["status"], "pending"))
