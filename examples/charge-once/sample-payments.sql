-- Three payments with Stripe's test cards. The third card is declined.
INSERT INTO payments (id, amount, customer, payment_method) VALUES
    (1, 3000, 'cus_ada', 'pm_card_visa'),
    (2, 4500, 'cus_ben', 'pm_card_visa'),
    (3, 1200, 'cus_cyd', 'pm_card_visa_chargeDeclined');
