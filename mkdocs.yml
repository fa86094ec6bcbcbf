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
          - install.md
          - guides/containers.md
          - guides/install-kubernetes.md
          - migration.md
          - sites.md
          - anycast.md
      - Serve zones:
          - zones.md
          - health.md
          - host-names.md
          - classes.md
          - dnssec.md
      - Connect other programs:
          - secondaries.md
          - push.md
          - integrations.md
          - kubernetes.md
          - opentofu.md
      - Operate:
          - operations.md
          - patch-server.md
          - move-server.md
          - dashboard.md
          - upgrade.md
          - guides/upgrade-kubernetes.md
          - monitoring.md
          - statistics.md
  - Reference:
      - commands.md
      - configuration.md
      - api.md
      - dns.md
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
