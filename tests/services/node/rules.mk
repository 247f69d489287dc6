# Rules for the service tests in Node.js, included by ../rules.mk.

NODE_DATABASES := tests/services/node/node_modules/.ready

$(NODE_DATABASES): tests/services/node/package-lock.json tests/services/node/schema.prisma
	cd $(<D) && $(NPM) ci --include=dev --loglevel=error && $(NPM) run --silent generate
	@touch $@

# Type checking needs the database libraries, so test_node_databases.py does it.
run-services test-oldest-rabbitmq: build-node $(NODE_DATABASES)
