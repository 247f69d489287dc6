# Rules for the service tests in Node.js, included by ../rules.mk.

NODE_DATABASES := tests/services/node/node_modules/.ready

$(NODE_DATABASES): tests/services/node/package-lock.json tests/services/node/schema.prisma
	cd $(<D) && $(NPM) ci --loglevel=error && $(NPM) run --silent generate
	@touch $@

run-services: build-node $(NODE_DATABASES)

# Type checking needs the database libraries, so test_node_databases.py does it.
check-services: check-services-node
fix: fix-services-node

.PHONY: check-services-node fix-services-node
check-services-node: $(NODE_MODULES)
	node_modules/.bin/prettier --check tests/services/node
fix-services-node: $(NODE_MODULES)
	node_modules/.bin/prettier --write tests/services/node
