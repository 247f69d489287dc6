# Rules for the payments example, included by the root Makefile.

PAYMENTS := examples/payments
PAYMENTS_TOOLS := .venv/.payments-tools-ready
PAYMENTS_C := target/payments
PAYMENTS_C_FLAGS := -std=gnu11 -O2 -Wall -Wextra -Ibindings-c/include -I$(HIREDIS)

suites: test-payments

# Dependencies of the Python worker.
$(PAYMENTS_TOOLS): $(PAYMENTS)/python/requirements.txt | $(SERVERS)
	.venv/bin/python3 -m pip install --quiet --requirement $<
	@touch $@

# Concurrent pip installs into .venv would conflict.
$(PYTHON_TOOLS): | $(PAYMENTS_TOOLS)

$(PAYMENTS_C)/libhiredis.a: $(HIREDIS_READY)
	@mkdir -p $(@D)/hiredis
	cd $(@D)/hiredis && $(CC) -c $(addprefix $(CURDIR)/$(HIREDIS)/,alloc.c async.c hiredis.c net.c read.c sds.c sockcompat.c)
	$(AR) rcs $@ $(@D)/hiredis/*.o

.PHONY: build-payments
build-payments: build-python build-node library-c $(PAYMENTS_TOOLS) $(PAYMENTS_C)/libhiredis.a
	$(CC) $(PAYMENTS_C_FLAGS) $(PAYMENTS)/c/*.c $(PAYMENTS_C)/libhiredis.a -o $(PAYMENTS_C)/c-worker \
		-L$(C_LIB) -lquorlock -lpthread -Wl,-rpath,'$$ORIGIN/../c/lib'
	$(NPM) run --silent build --workspace quorlock-example-payments

.PHONY: test-payments
test-payments: build-payments ## Test the payments demo
	.venv/bin/python3 -m pytest -q -p no:valkey -p no:anyio -p no:cacheprovider $(PAYMENTS)/tests
