# The documentation as a site: `make docs` builds it into build/site, and `python -m mkdocs serve` shows it.
site_name: quorumdns
site_description: An authoritative DNS server with health checks that runs as a small Raft cluster
site_dir: build/site
strict: true
hooks:
  - scripts/site_hooks.py

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false  # the default fonts come from another host
  logo: icon.svg
  favicon: icon.svg
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: white
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: black
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - search.highlight

extra_css:
  - site.css

markdown_extensions:
  - sane_lists  # a numbered list goes on after a block of code
  - tables
  - toc:
      permalink: true
      toc_depth: 3
  - pymdownx.highlight
  - pymdownx.superfences:
      relaxed_headers: true  # tests find a block by the words after its language

nav:
  - Home: index.md
  - tutorial.md
  - How-to guides:
      - Set up:
          - guides/install.md
          - guides/containers.md
          - guides/install-kubernetes.md
          - reference/migration.md
          - reference/sites.md
          - guides/anycast.md
      - Serve zones:
          - reference/zones.md
          - reference/health.md
          - reference/host-names.md
          - reference/classes.md
          - reference/dnssec.md
      - Connect other programs:
          - reference/secondaries.md
          - reference/push.md
          - reference/integrations.md
          - guides/kubernetes.md
          - guides/opentofu.md
      - Operate:
          - reference/operations.md
          - guides/patch-server.md
          - guides/move-server.md
          - guides/dashboard.md
          - guides/upgrade.md
          - guides/upgrade-kubernetes.md
          - reference/monitoring.md
          - reference/statistics.md
  - Reference:
      - reference/commands.md
      - reference/configuration.md
      - reference/api.md
      - reference/dns.md
      - changelog.md
  - Design:
      - architecture.md
      - raft.md
      - security.md
      - performance.md
      - Decisions:
          - adr/0001-import-names.md
          - adr/0002-formats-of-the-log.md
          - adr/0003-pysyncobj-corrected.md
          - adr/0004-restore-through-the-log.md
      - contributing.md
      - Report a vulnerability: vulnerabilities.md
