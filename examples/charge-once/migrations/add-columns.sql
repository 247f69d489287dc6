-- Converts the tables of the recipes 1.1.0 to 1.3.0. For 1.1.0, run add-attempts.sql first.
--
-- Before you run this file, stop all old schedulers, let the queued jobs finish, and stop all old
-- workers. Never start them again.
--
-- Afterwards, fill in customer and payment_method with your provider's IDs. Make your webhook call
-- record_result, or one charge can get two ledger rows.
--
-- The provider may have forgotten the idempotency key of an unpaid payment. After the UPDATE below,
-- a worker therefore sets each such payment to 'unknown' instead of charging it.
DO $$ BEGIN
ALTER TABLE payments
    ADD COLUMN started INT NOT NULL DEFAULT 0, ADD COLUMN started_at TIMESTAMPTZ,
    ADD COLUMN IF NOT EXISTS customer TEXT, ADD COLUMN IF NOT EXISTS payment_method TEXT;
ALTER TABLE ledger ADD COLUMN attempt INT;
CREATE INDEX ledger_payments ON ledger (payment);
CREATE INDEX IF NOT EXISTS unpaid_payments ON payments (id) WHERE status = 'unpaid';
CREATE TABLE billing_cursor AS SELECT NULL::INT AS after;
UPDATE payments SET started = attempt, started_at = now() - interval '20 hours' WHERE status = 'unpaid';
END $$;
