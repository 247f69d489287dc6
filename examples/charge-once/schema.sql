-- The tables and functions that all three projects use, for PostgreSQL 13 or later.
-- The file is one statement, so it loads completely or changes nothing. It fails if one of its names is taken,
-- for example on a second load. docs/operations/payments.md shows how to change a function.
DO $schema$ BEGIN

-- Tables and functions.
-- For another type of ID, such as BIGINT, UUID or TEXT, change payments.id, ledger.payment and
-- billing_cursor.after. The functions and the programs need no change. In an existing database,
-- both functions keep the earlier type: export them, change the type of payment_id, and drop and load them in one transaction.
-- Two rows for one invoice are charged twice. Add a key for what you bill: invoice TEXT NOT NULL UNIQUE.
CREATE TABLE payments (
    id INT PRIMARY KEY,
    amount INT NOT NULL,                   -- In cents.
    customer TEXT NOT NULL,                -- The provider's IDs of the customer and the saved card.
    payment_method TEXT NOT NULL,
    status TEXT NOT NULL DEFAULT 'unpaid', -- Only 'unpaid' is charged. See also the two functions.
    attempt INT NOT NULL DEFAULT 1,        -- Each attempt has its own idempotency key.
    started INT NOT NULL DEFAULT 0,        -- The last attempt that a worker has started, and when.
    started_at TIMESTAMPTZ,
    recorded INT NOT NULL DEFAULT 0,       -- The last attempt that has a result.
    CONSTRAINT needs_a_new_attempt CHECK (status <> 'unpaid' OR attempt > recorded)
);
CREATE INDEX unpaid_payments ON payments (id) WHERE status = 'unpaid';

CREATE TABLE ledger (
    payment INT NOT NULL,
    amount INT NOT NULL,
    status TEXT NOT NULL,
    attempt INT NOT NULL DEFAULT 0         -- 0 is money that arrived in another way, such as a transfer.
);
CREATE INDEX ledger_payments ON ledger (payment);
CREATE UNIQUE INDEX one_charge_per_attempt ON ledger (payment, attempt) WHERE status = 'paid' AND attempt <> 0;

-- The last ID that Celery's beat task has published. The other schedulers keep it in memory.
CREATE TABLE billing_cursor (after INT);
INSERT INTO billing_cursor VALUES (NULL);

-- Returns the payment if this attempt may call the provider. Commit before you call the provider.
-- Stripe can forget an idempotency key after 24 hours, and would then charge again. An attempt that
-- has had no result for 20 hours therefore becomes 'unknown', and is not returned. So does a
-- payment whose attempt or charge is already in the ledger, because outdated values have overwritten it.
CREATE FUNCTION start_attempt(payment_id payments.id%TYPE, attempt_number INT)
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

-- Records an attempt's result, which can arrive in any order and any number of times. Returns true
-- for an unexpected charge, which you may have to refund.
CREATE FUNCTION record_result(payment_id payments.id%TYPE, attempt_number INT, cents INT, result TEXT)
RETURNS BOOLEAN AS $$
DECLARE
    previous payments;
    in_ledger TEXT[];
    is_awaited BOOLEAN;
BEGIN
    IF result NOT IN ('paid', 'declined', 'pending', 'rejected') THEN
        RAISE 'the result must be paid, declined, pending or rejected, but is %', result;
    END IF;
    SELECT * INTO previous FROM payments WHERE id = payment_id FOR UPDATE;
    IF NOT FOUND THEN
        RAISE 'payment % does not exist', payment_id;
    END IF;
    -- 1. Check whether the payment is waiting for this result.
    is_awaited := attempt_number = previous.attempt AND CASE result
        WHEN 'rejected' THEN previous.status = 'unpaid'
        ELSE previous.status IN ('unpaid', 'pending', 'unknown', 'rejected') END;
    -- 2. Read this attempt's earlier results. A charge is final.
    in_ledger := ARRAY(SELECT status FROM ledger WHERE payment = payment_id AND attempt = attempt_number);
    result := CASE WHEN 'paid' = ANY(in_ledger) THEN 'paid' ELSE result END;
    -- 3. Skip a repeat, unless outdated values have overwritten the payment.
    IF result = ANY(in_ledger) AND attempt_number <= previous.recorded AND NOT is_awaited THEN
        RETURN false;
    END IF;
    -- 4. Set the status. A charge always sets it, so that no newer attempt charges the payment again.
    IF is_awaited OR result = 'paid' THEN
        UPDATE payments SET status = result WHERE id = payment_id;
    END IF;
    -- 5. Record a charge or a decline once. Other attempts stay open, so that resolve.py checks them.
    IF result IN ('pending', 'rejected') THEN RETURN false; END IF;
    UPDATE payments SET recorded = greatest(recorded, attempt_number) WHERE id = payment_id;
    IF result = ANY(in_ledger) THEN RETURN false; END IF;
    -- Add your own writes here. They also run for a decline, so check result = 'paid' before you deliver.
    INSERT INTO ledger (payment, amount, status, attempt) VALUES (payment_id, cents, result, attempt_number);
    -- 6. Report an unexpected charge. A declined attempt can still succeed after authentication.
    RETURN CASE
        WHEN result = 'declined' THEN false
        WHEN (SELECT count(*) FROM ledger WHERE payment = payment_id AND status = 'paid') > 1 THEN true
        WHEN previous.status = 'declined' THEN attempt_number <> previous.attempt
        ELSE NOT is_awaited END;
END $$ LANGUAGE plpgsql;

-- Timeouts. The server must cancel a blocked query before the programs abandon it after 10 seconds.
ALTER FUNCTION start_attempt SET lock_timeout = '3s';
ALTER FUNCTION record_result SET lock_timeout = '3s';
-- For all other queries. This role setting only cancels the queries of clients that have disconnected,
-- so other applications can share the role. If the programs log in as another role, also give that role the setting.
DO $$
DECLARE
    assumed_role TEXT := current_setting('role');
BEGIN
    SET LOCAL ROLE NONE; -- After SET ROLE, a session cannot alter its login role.
    EXECUTE format('ALTER ROLE SESSION_USER IN DATABASE %I SET client_connection_check_interval = 100', current_database());
    PERFORM set_config('role', assumed_role, true);
EXCEPTION WHEN undefined_object OR invalid_parameter_value THEN -- On Windows, or before PostgreSQL 14 (15 on macOS).
    RAISE WARNING 'this server cannot cancel the queries of disconnected clients, so a migration can exhaust its connections. '
        'Give the payment programs a dedicated role, and run: ALTER ROLE that_role SET lock_timeout = ''3s''';
END $$;

END $schema$;
