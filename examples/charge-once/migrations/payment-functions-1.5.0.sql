-- The payment functions of 1.5.0, for upgrading an older database. Unlike the functions in
-- schema.sql, they support ledger rows that have no attempt.
DO $functions$ BEGIN -- One statement, so that it replaces both functions or neither.

-- Returns the payment if this attempt may call the provider. Commit before you call the provider.
-- Stripe can forget an idempotency key after 24 hours, and would then charge again. An attempt that
-- has had no result for 20 hours therefore becomes 'unknown', and is not returned. So does a
-- payment whose attempt or charge is already in the ledger, because outdated values have overwritten it.
CREATE OR REPLACE FUNCTION start_attempt(payment_id payments.id%TYPE, attempt_number INT)
RETURNS SETOF payments AS $$
BEGIN
    RETURN QUERY WITH updated AS (
        UPDATE payments SET
            started = attempt,
            started_at = CASE WHEN started = attempt THEN started_at ELSE now() END,
            status = CASE WHEN started = attempt AND started_at < now() - interval '20 hours'
                OR EXISTS (SELECT FROM ledger WHERE payment = payment_id
                    AND (ledger.attempt >= attempt_number OR ledger.status = 'paid'))
                THEN 'unknown' ELSE status END
        WHERE id = payment_id AND attempt = attempt_number AND status = 'unpaid'
        RETURNING *
    ) SELECT * FROM updated WHERE status = 'unpaid';
END $$ LANGUAGE plpgsql;

-- Records an attempt's result: 'paid', 'declined', 'pending' or 'rejected'. The worker, the
-- webhook and resolve.py can report the same result in any order, and any number of times.
-- Returns true for an unexpected charge, which you may have to refund: the payment was already
-- paid or cancelled, or has a newer attempt.
CREATE OR REPLACE FUNCTION record_result(payment_id payments.id%TYPE, attempt_number INT, cents INT, result TEXT)
RETURNS BOOLEAN AS $$
DECLARE
    previous payments;
    in_ledger TEXT;
    is_awaited BOOLEAN;
BEGIN
    IF result NOT IN ('paid', 'declined', 'pending', 'rejected') THEN
        RAISE 'the result must be paid, declined, pending or rejected, but is %', result;
    END IF;
    SELECT * INTO previous FROM payments WHERE id = payment_id FOR UPDATE;
    IF NOT FOUND THEN
        RAISE 'payment % does not exist', payment_id;
    END IF;
    is_awaited := attempt_number = previous.attempt AND (previous.status = 'unpaid'
        OR previous.status IN ('pending', 'unknown', 'rejected') AND result <> 'rejected');
    -- Find the same result, or this attempt's charge. Ledger rows from before an upgrade have no attempt.
    SELECT status INTO in_ledger FROM ledger WHERE payment = payment_id AND status IN (result, 'paid')
        AND (attempt = attempt_number OR attempt IS NULL
            AND (attempt_number <= previous.recorded OR previous.status IN ('paid', 'declined')))
        ORDER BY status = 'paid' DESC;
    -- Skip a repeat, unless outdated values have overwritten the payment.
    IF FOUND AND attempt_number <= previous.recorded AND NOT is_awaited THEN
        RETURN false;
    END IF;
    result := coalesce(in_ledger, result);
    -- A charge always sets the status, so that no newer attempt charges the payment again.
    IF is_awaited OR result = 'paid' THEN
        UPDATE payments SET status = result WHERE id = payment_id;
    END IF;
    -- These attempts stay unrecorded, so that resolve.py checks them.
    IF result IN ('pending', 'rejected') THEN
        RETURN false;
    END IF;
    UPDATE payments SET recorded = greatest(recorded, attempt_number) WHERE id = payment_id;
    IF in_ledger IS NOT NULL THEN
        RETURN false;
    END IF;
    -- Add your own writes here, so that they also happen once.
    INSERT INTO ledger (payment, amount, status, attempt) VALUES (payment_id, cents, result, attempt_number);
    RETURN result = 'paid' AND (
        NOT is_awaited AND (attempt_number, previous.status) <> (previous.attempt, 'declined')
        OR (SELECT count(*) FROM ledger WHERE payment = payment_id AND status = 'paid') > 1);
END $$ LANGUAGE plpgsql;

END $functions$;
