# The toolbox: short verbs, each used by people and by CI alike.
PYTHON ?= python3
SEEDS ?= 200
MINUTES ?= 120
WORKERS ?= auto
PYTEST_ARGS ?=
MARKERS ?= not live
DIST ?= dist
NEW_PYTHON ?= /usr/bin/python3
# Keep compiled modules: without them each start of a node takes a second longer.
export PYTHONDONTWRITEBYTECODE :=

.PHONY: check fmt lint types arrows docs test test-all durations check-readme check-live check-deploy faults soak sim fuzz native openapi bench run lock dist clean

check: lint  ## what must pass before each commit
	$(MAKE) --no-print-directory -j3 types arrows docs test-all

fmt:  ## format and fix what can be fixed by machine
	$(PYTHON) -m ruff format .
	$(PYTHON) -m ruff check --fix .

lint:
	$(PYTHON) -m ruff format --check .
	$(PYTHON) -m ruff check .

types:
	$(PYTHON) -m mypy

arrows:  ## imports go down or sideways, never up
	$(PYTHON) -c "from importlinter.cli import lint_imports_command; lint_imports_command()"

docs:  ## the site, in build/site; a broken link or a page that is missing in mkdocs.yml is an error
	NO_MKDOCS_2_WARNING=1 $(PYTHON) -m scripts.build_site

PYTEST = $(PYTHON) -m pytest -q -n $(WORKERS) --dist worksteal --ignore tests/live

test:  ## the quickest tests: about a minute on two cores
	$(PYTEST) -m 'not live and not slow' $(PYTEST_ARGS)

test-all:  ## the slow tests too, but not the live ones
	$(PYTEST) -m '$(MARKERS)' $(PYTEST_ARGS)

durations:  ## measure again which tests are slow
	$(PYTEST) --record-durations

check-readme:  ## the README's commands for the demo and the tests, as a new user runs them (as root): NEW_PYTHON=python3.15
	$(PYTHON) -m scripts.check_readme $(NEW_PYTHON)

LIVE = tests

check-live:  ## nodes, name servers and a browser (clusters need root): make check-live PYTEST_ARGS='-k knot'
	$(PYTHON) -m pytest -q -m 'live and not machines' -n $(WORKERS) --dist loadgroup --no-loadscope-reorder $(PYTEST_ARGS) $(LIVE)

check-deploy:  ## clusters under systemd and podman (as root, outside a container); not part of .ci/run
	QDNS_FORBID_SKIPS=1 $(PYTHON) -m pytest -q -m machines $(PYTEST_ARGS) tests/live/deploy

faults:  ## faults in a real cluster under load (as root): make faults PYTEST_ARGS='-k disk'
	$(PYTHON) -m pytest -q -m live --durations=0 $(PYTEST_ARGS) tests/live/test_faults.py

soak:  ## hours of random faults in one real cluster (as root); not part of .ci/run: make soak MINUTES=120 SEED=7
	$(PYTHON) -W "ignore:DSA is deprecated" -m tests.live.soak --minutes $(MINUTES) $(if $(SEED),--seed $(SEED))

sim:  ## the replicated log under seeded faults: make sim SEEDS=1000
	PYTHONHASHSEED=0 $(PYTHON) scripts/sim.py --seeds $(SEEDS)

fuzz:  ## random packets, then random input for every test that uses hypothesis
	$(PYTHON) scripts/fuzz.py
	$(PYTHON) -m pytest -q -n $(WORKERS) -m hypothesis --hypothesis-profile fuzz --timeout 0 $(PYTEST_ARGS)

openapi:  ## what the API describes, asked in thousands of ways
	QDNS_OPENAPI_PHASES=examples,coverage,fuzzing,stateful QDNS_OPENAPI_EXAMPLES=20 $(PYTHON) -m pytest -q -m live tests/node/api/test_schemathesis.py

native:  ## the compiled reader of answers, where there is a C compiler
	$(PYTHON) scripts/build_native.py

bench:
	$(PYTHON) -m scripts.bench

run:  ## one node, no configuration, with a demo
	$(PYTHON) -m node dev --with-demo

COMPILE = $(PYTHON) -m uv pip compile -q --universal --python-version 3.11 --generate-hashes --no-header --no-annotate

lock:  ## pin the libraries after a change of pyproject.toml; newer ones: make lock UPGRADE=--upgrade
	$(COMPILE) pyproject.toml --all-extras --group build $(UPGRADE) -o requirements/test.txt
	$(COMPILE) pyproject.toml -c requirements/test.txt -o requirements/runtime.txt
	$(COMPILE) --group build -c requirements/test.txt -o requirements/build.txt

dist:  ## the files of a release: source archive, wheel, Debian package, checksums
	$(PYTHON) -m scripts.build_dist --output $(DIST)

clean:
	rm -rf build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
