# Common tasks for contributors. CI runs the same targets.

# The script installs the lock file that a target needs into .venv. To install nothing: make test PYTHON=python3
PYTHON = sh scripts/python.sh $(LOCK)
LOCK = test
run: LOCK = runtime
dist lock native: LOCK = build

SEEDS ?= 200
MINUTES ?= 120
WORKERS ?= auto
PYTEST_ARGS ?=
MARKERS ?= not live
DIST ?= dist
# Keep compiled modules: without them each start of a node takes a second longer.
export PYTHONDONTWRITEBYTECODE :=

.PHONY: help check fmt lint types imports docs test test-all durations check-readme check-live check-failures check-release check-deploy faults soak sim fuzz native openapi bench run lock dist clean

check: lint  ## run all checks that must pass before a commit
	$(MAKE) --no-print-directory -j3 types imports docs test-all

help:  ## list these targets
	@awk -F':.*## ' '/^[a-z-]+:.*## / { printf "%-15s %s\n", $$1, $$2 }' Makefile

fmt:  ## format the code, and apply the linter's fixes
	$(PYTHON) -m ruff format .
	$(PYTHON) -m ruff check --fix .

lint:  ## check the format, and run the linter
	$(PYTHON) -m ruff format --check .
	$(PYTHON) -m ruff check .

types:  ## check the types with mypy
	$(PYTHON) -m mypy

imports:  ## check that no package imports one of a higher level
	$(PYTHON) -c "from importlinter.cli import lint_imports_command; lint_imports_command()"

docs:  ## build the documentation in build/site; a broken link or a page that is missing in mkdocs.yml is an error
	NO_MKDOCS_2_WARNING=1 $(PYTHON) -m scripts.build_site

PYTEST = $(PYTHON) -m scripts.run_module pytest -q -n $(WORKERS) --dist worksteal --ignore tests/live

test:  ## run the quick tests: three to ten minutes on two cores
	$(PYTEST) -m 'not live and not slow and not release' $(PYTEST_ARGS)

test-all:  ## run the slow tests too, but not the live ones, nor those of check-release
	$(PYTEST) -m '($(MARKERS)) and not release' $(PYTEST_ARGS)

durations:  ## measure again which tests are slow
	$(PYTEST) -m 'not live and not release' --record-durations

check-readme:  ## run the README's commands for the demo and the tests like a new user (as root)
	$(PYTHON) -m scripts.check_readme

LIVE = tests
FAILURES = tests/live/failures/test_table.py

# If a test process crashes, xdist would run the same test again in a new one.
check-live:  ## test with real nodes, name servers and a browser (clusters need root): make check-live PYTEST_ARGS='-k knot'
	$(PYTHON) -m pytest -q -m 'live and not release and not machines' -n $(WORKERS) --dist loadgroup --no-loadscope-reorder \
		--max-worker-restart 0 --ignore $(FAILURES) $(PYTEST_ARGS) $(LIVE)

# These tests run six clusters at once. With other tests beside them, nodes are starved and do not become ready.
check-failures:  ## cause each failure of docs/guides/troubleshooting.md in a real cluster (as root)
	$(PYTHON) -m pytest -q -m '' $(PYTEST_ARGS) $(FAILURES)

check-release:  ## install what is needed, and test the package, the image, the benchmarks and the test tools (as root on Debian)
	.ci/release $(PYTEST_ARGS)

check-deploy:  ## test clusters under systemd and podman (as root, outside a container); not part of .ci/run
	QDNS_FORBID_SKIPS=1 $(PYTHON) -m pytest -q -m machines $(PYTEST_ARGS) tests/live/deploy

faults:  ## inject faults into a real cluster under load (as root): make faults PYTEST_ARGS='-k disk'
	$(PYTHON) -m pytest -q -m live --durations=0 $(PYTEST_ARGS) tests/live/test_faults.py

soak:  ## inject random faults into a real cluster for hours (as root); not part of .ci/run: make soak MINUTES=120 SEED=7
	$(PYTHON) -W "ignore:DSA is deprecated" -m tests.live.soak --minutes $(MINUTES) $(if $(SEED),--seed $(SEED))

sim:  ## simulate clusters with random faults: make sim SEEDS=1000
	PYTHONHASHSEED=0 $(PYTHON) scripts/sim.py --seeds $(SEEDS)

fuzz:  ## send random packets, then give random input to every test that uses hypothesis, and to undo
	$(PYTHON) scripts/fuzz.py
	$(PYTHON) -m pytest -q -n $(WORKERS) -m hypothesis --hypothesis-profile fuzz --timeout 0 $(PYTEST_ARGS)
	QDNS_UNDO_SEEDS=0-299 $(PYTHON) -m pytest -q -n $(WORKERS) tests/node/api/test_undo_generated.py $(PYTEST_ARGS)
	QDNS_LOSS_SEEDS=0-299 $(PYTHON) -m pytest -q -n $(WORKERS) tests/node/api/test_losses_generated.py $(PYTEST_ARGS)
	QDNS_ODD_SEEDS=0-29 $(PYTHON) -m pytest -q -n $(WORKERS) tests/node/api/test_odd_values.py $(PYTEST_ARGS)

openapi:  ## test the API with requests generated from its OpenAPI description
	QDNS_OPENAPI_PHASES=examples,coverage,fuzzing,stateful QDNS_OPENAPI_EXAMPLES=20 $(PYTHON) -m pytest -q -m live tests/node/api/test_schemathesis.py

native:  ## build the compiled reader; this needs a C compiler
	$(PYTHON) scripts/build_native.py

bench:  ## run the benchmarks
	$(PYTHON) -m scripts.bench

run:  ## start one node with the demo
	$(PYTHON) -m scripts.run_module node dev --with-demo

COMPILE = $(PYTHON) -m uv pip compile -q --universal --python-version 3.15 --generate-hashes --no-header --no-annotate

lock:  ## pin the libraries after a change of pyproject.toml; newer ones: make lock UPGRADE=--upgrade
	$(COMPILE) pyproject.toml --all-extras --group build $(UPGRADE) -o requirements/test.txt
	$(COMPILE) pyproject.toml -c requirements/test.txt -o requirements/runtime.txt
	$(COMPILE) --group build -c requirements/test.txt -o requirements/build.txt

dist:  ## build the files of a release: source archive, wheel, Debian package, checksums
	$(PYTHON) -m scripts.build_dist --output $(DIST)

clean:  ## delete what builds and checks have left
	rm -rf build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
