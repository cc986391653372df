# make console, make install-console: outbox-console, which needs libpq and cpp-httplib, and neither PGXS nor librdkafka.

PREFIX ?= /usr/local
CONSOLE_OPTIMIZE ?= $(or $(OPTIMIZE),-O2)
# The header of Debian 13's cpp-httplib calls OpenSSL, and its pkg-config file does not say so.
CONSOLE_PACKAGES = libpq cpp-httplib libcrypto
CONSOLE_HARDENING = $(shell sh src/server-flags $(PG_CONFIG) $(CXX) $(CONSOLE_OPTIMIZE)) -fPIE -pie -Wl,-z,relro,-z,now

DEVELOPMENT += console install-console
.PHONY: console install-console console-packages

console: build/outbox-console

install-console: build/outbox-console
	install -D -m 755 $< '$(DESTDIR)$(PREFIX)/bin/outbox-console'
	install -D -m 644 -t '$(DESTDIR)$(PREFIX)/share/outbox' console/*.yml console/grafana-dashboard.json

console-packages:
	@$(PKG_CONFIG) --exists $(CONSOLE_PACKAGES) || \
	  { echo 'outbox-console needs libpq and cpp-httplib (Debian: pkg-config, libpq-dev, libcpp-httplib-dev, libssl-dev)' >&2; exit 1; }

# As one unit: httplib.h takes longer to parse than any of the files.
build/outbox-console: $(wildcard console/*.?pp console/page/*) | console-packages
	@mkdir -p $(@D)
	$(CXX) $(CONSOLE_HARDENING) -std=c++20 $(CONSOLE_OPTIMIZE) -Wall -Wextra $(WERROR) $$($(PKG_CONFIG) --cflags $(CONSOLE_PACKAGES)) -o $@ \
	  $(patsubst %,-include %,$(wildcard console/*.cpp)) -x c++ /dev/null $$($(PKG_CONFIG) --libs $(CONSOLE_PACKAGES)) -pthread
