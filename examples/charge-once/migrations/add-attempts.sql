-- Adds attempts to the tables of the 1.1.0 recipe. Run add-columns.sql afterwards.
--
-- Before you run this file:
-- 1. Stop all old schedulers, let the queued jobs finish, and stop all old workers. Never start them
--    again: a Celery worker of 1.1.0 would read a new job's attempt as its amount.
-- 2. With Celery, give the new task another name, as in @app.task(name="charge_attempt"), so that
--    workers discard any old job that the broker redelivers.
-- 3. Ask your provider about the old idempotency key of each unpaid payment, such as charge:7 for
--    payment 7. If the card was charged, add the ledger row and set the payment's status to 'paid'.
--    Otherwise, that card is charged again with a new key.
DO $$ BEGIN
ALTER TABLE payments
    ADD COLUMN attempt INT NOT NULL DEFAULT 1,
    ADD COLUMN recorded INT NOT NULL DEFAULT 0,
    ADD CONSTRAINT needs_a_new_attempt CHECK (status <> 'unpaid' OR attempt > recorded);
UPDATE payments SET recorded = attempt WHERE status <> 'unpaid';
ALTER TABLE ledger ADD COLUMN status TEXT NOT NULL DEFAULT 'paid';
ALTER TABLE ledger ALTER COLUMN status DROP DEFAULT;
END $$;
