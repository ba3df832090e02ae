# Every target sets up what it needs; a fresh machine needs Python 3.11 to 3.14, git and make.

.DEFAULT_GOAL := help
.PHONY: help setup demo test test-slow test-ci test-ci-alone test-all test-failed check format docs bench lock clean

VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.installed
MEDIAMTX := $(VENV)/mediamtx/bin/mediamtx
KUSTOMIZE := $(VENV)/kustomize/bin/kustomize
POSTGRES := $(VENV)/postgresql/bin/postgres
DEMO_DIR ?= .demo
# The test processes already fill the cores, where further OpenMP and OpenBLAS threads would only spin.
PYTEST := OMP_NUM_THREADS=1 $(BIN)/python -m pytest --no-loadscope-reorder
# Selects a part of the long tests. Unlike the number of commits, a commit's time is also known in a shallow clone.
CI_PART ?= $(shell git log -1 --format=%ct 2>/dev/null || echo 0)
# cpu: torch without CUDA, 1 GB instead of 7. Untested: it needs PyTorch's own package index.
TORCH_BACKEND ?=

# The first interpreter that runs and fits pyproject.toml.
PYTHON ?= $(shell for name in python3.11 python3.12 python3.13 python3.14 python3; do \
	if $$name -c 'import sys; sys.exit(not (3, 11) <= sys.version_info[:2] < (3, 15))' 2>/dev/null; \
	then command -v $$name; break; fi; done)
# A working uv on the PATH, or else one that pip installs into the environment.
UV ?= $(shell uv --version >/dev/null 2>&1 && command -v uv || echo $(BIN)/uv)

# Dozens of processes import torch, Ray and MLflow; without bytecode each would compile them anew.
export PYTHONDONTWRITEBYTECODE :=

help: ## Show the targets
	@grep -E '^[a-z-]+:.*##' Makefile | sed -E 's/:.*## /\t/' | expand -t 15

setup: $(STAMP) ## Create .venv from requirements.lock

$(STAMP): requirements.lock pyproject.toml
	@test -x $(BIN)/python || test -n "$(PYTHON)" || { echo "no Python 3.11 to 3.14 found: install one or set PYTHON=/path/to/it" >&2; exit 1; }
ifeq ($(UV),$(BIN)/uv)
	test -x $(BIN)/python || $(PYTHON) -m venv $(VENV)
	test -x $(UV) || $(BIN)/python -m pip install --quiet --disable-pip-version-check uv
else
	test -x $(BIN)/python || $(UV) venv --quiet --python $(PYTHON) $(VENV)
endif
ifeq ($(TORCH_BACKEND),)
	$(UV) pip install --quiet --python $(BIN)/python -r requirements.lock
else
	grep -vE '^(cuda|nvidia|triton)' requirements.lock > $(VENV)/without_cuda.lock
	$(UV) pip install --quiet --python $(BIN)/python --torch-backend=$(TORCH_BACKEND) -r $(VENV)/without_cuda.lock
endif
	$(UV) pip install --quiet --python $(BIN)/python --no-deps --group no-deps
	$(UV) pip install --quiet --python $(BIN)/python --no-deps --no-build-isolation -e .
	@touch $@

# The RTSP server that gwm watch is tested against, and the builder of the Kubernetes manifests. Without them those tests
# are skipped, and fail where CI=true.
$(MEDIAMTX) $(KUSTOMIZE): | $(STAMP)
	-micromamba create --quiet --yes --prefix $(abspath $(VENV))/$(@F) --override-channels --channel conda-forge $(@F)

# Likewise, in the version of infra/compose.yaml.
$(POSTGRES): | $(STAMP)
	-micromamba create --quiet --yes --prefix $(abspath $(VENV))/postgresql --override-channels --channel conda-forge postgresql=17

demo: $(STAMP) ## Train on hard rendered footage, and compare accuracy and speed on unseen clips (2 to 4 minutes on two cores)
	$(BIN)/python -m pipelines.demo $(DEMO_DIR)

test: $(STAMP) ## Unit tests, and one path from ingest to masks (under 5 minutes on two cores)
	$(PYTEST) --dist=loadfile --numprocesses=logical --maxprocesses=4 -m "not slow and not minutes" --ignore=tests/test_architecture.py $(PYTEST_ARGS)

# Three processes also on two cores, because these tests often wait.
test-slow: $(STAMP) $(MEDIAMTX) $(KUSTOMIZE) $(POSTGRES) ## Tests of real servers, the browser, learning, upgrades and killed processes
	$(PYTEST) --dist=loadscope --numprocesses=3 -m "slow and not minutes" $(PYTEST_ARGS)

# One run of pytest for both kinds, so that they share servers and the other tests fill the cores beside a long one.
test-ci: $(STAMP) $(MEDIAMTX) $(KUSTOMIZE) $(POSTGRES) ## Part CI_PART of the slow and the long tests, without its clusters
	$(PYTEST) --dist=loadscope --numprocesses=3 -m "(slow or minutes) and not alone" --part=$(CI_PART) $(PYTEST_ARGS)

# Most parts have no cluster (status 5).
test-ci-alone: $(STAMP) $(KUSTOMIZE) $(POSTGRES) ## List part CI_PART of the long tests, and run its clusters
	$(PYTEST) -m alone --part=$(CI_PART) $(PYTEST_ARGS) || test $$? = 5

# Beside other tests, the clusters exceed their timeouts. PYTEST_ARGS may leave one of the two runs empty (status 5).
test-all: $(STAMP) $(MEDIAMTX) $(KUSTOMIZE) $(POSTGRES) ## All tests, also those that take minutes each, such as clusters of several nodes
	$(PYTEST) --dist=loadscope --numprocesses=3 -m "not alone" $(PYTEST_ARGS); first=$$?; \
	$(PYTEST) -m alone $(PYTEST_ARGS); second=$$?; \
	case $$first,$$second in 0,0 | 0,5 | 5,0) ;; *) exit 1 ;; esac

test-failed: $(STAMP) ## The tests that failed last, one at a time
	$(PYTEST) --last-failed --last-failed-no-failures=none $(PYTEST_ARGS)

check: $(STAMP) docs ## Format, lint, strict types, architecture, links
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/python -m pytest -q -p no:cacheprovider tests/test_architecture.py

format: $(STAMP) ## Fix formatting and lint errors
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

docs: $(STAMP) ## Build the documentation site in build/docs, and check its links
	$(BIN)/sphinx-build --quiet --fail-on-warning --keep-going -c docs . build/docs

bench: $(STAMP) ## Run the benchmarks, each against a straightforward baseline
	$(BIN)/python -m benchmarks

lock: ## Resolve pyproject.toml into requirements.lock
	@test "$(UV)" != "$(BIN)/uv" || test -x $(UV) || { $(PYTHON) -m venv $(VENV) && $(BIN)/python -m pip install --quiet uv; }
	$(UV) pip compile --quiet --universal --no-emit-index-url --no-header --no-annotate --python-version 3.11 --group dev pyproject.toml -o requirements.lock

clean: ## Remove the environment, the demo and all caches
	rm -rf $(VENV) $(DEMO_DIR) .mypy_cache .ruff_cache .pytest_cache .hypothesis build dist *.egg-info
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
