include ../tools/common.mk

export DWELL_BINARY = $(SERVER)

assets: setup-console ## rebuild crates/http/assets, which the server embeds
	npm run build

test: server setup-console setup-chromium ## lint, check that the assets are current, and test in Chromium: ARGS, DWELL
	npm run check
	npm run test -- $(ARGS)

screenshot: server setup-console setup-chromium ## regenerate docs/images/console.png from `dwell dev --demo`
	npm run screenshot
