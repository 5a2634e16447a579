# The navigation of `make site`, by task. Each page in docs/ and in the top folder must be listed, by the path of its English
# file. The Chinese site shows PAGE.zh.md in its place if there is one. A page's title is its first heading.
# A folder or a file that is not Markdown is shown as a listing.
- en: Guide
  zh: 指南
  pages:
    - README.md
    - docs/guide/start.md
    - docs/guide/one-server.md
    - docs/guide/compose.md
    - docs/guide/more-servers.md
    - docs/guide/connect.md
    - docs/guide/backup.md
    - docs/guide/restore.md
    - docs/guide/alerts.md
    - docs/guide/updates.md
    - docs/guide/change.md
    - docs/guide/down.md
    - docs/guide/tutorial.md
    - docs/README.md
- en: "Reference: set up"
  zh: 参考：选型和搭建
  pages:
    - docs/install.md
    - docs/size.md
    - docs/size-examples.md
    - docs/tencent-or-alibaba.md
    - docs/deploy.md
    - docs/login.md
    - docs/firewalls.md
    - docs/access.md
    - docs/systems.md
    - docs/engines.md
    - docs/modules.md
    - docs/cheap-servers.md
    - docs/shared-hosts.md
- en: "Reference: applications"
  zh: 参考：应用
  pages:
    - docs/applications.md
    - docs/endpoint.md
    - docs/accounts.md
    - docs/browse.md
- en: "Reference: backups and lost data"
  zh: 参考：备份和数据找回
  pages:
    - docs/backup.md
    - docs/buckets.md
    - docs/restore.md
    - docs/backup-details.md
    - docs/data.md
    - docs/lost-writes.md
    - docs/rescue.md
- en: "Reference: watch and find problems"
  zh: 参考：监控和诊断
  pages:
    - docs/down.md
    - docs/alerts.md
    - docs/watch.md
    - docs/watch-details.md
    - docs/check.md
    - docs/findings.md
    - docs/top.md
    - docs/keys.md
    - docs/failures.md
- en: "Reference: change, migrate, take over"
  zh: 参考：变更、迁移和接管
  pages:
    - docs/edits.md
    - docs/change.md
    - docs/grow.md
    - docs/update.md
    - docs/window.md
    - docs/migrate.md
    - docs/migrate-trouble.md
    - docs/containers.md
    - docs/takeover.md
- en: "Reference: look up"
  zh: 参考：速查
  pages:
    - docs/glossary.md
    - docs/commands.md
    - docs/redkeep.example.yaml
    - docs/examples
    - docs/spelling.md
    - docs/scripting.md
    - docs/compatibility.md
    - docs/limits.md
    - docs/measurements.md
    - CHANGELOG.md
    - SECURITY.md
- en: Pages of redkeep explain
  zh: redkeep explain 的页面
  pages:
    - src/redkeep/pages/en/*.md
- en: Work on Redkeep
  zh: 参与开发
  pages:
    - CONTRIBUTING.md
    - ARCHITECTURE.md
    - docs/internals.md
    - bench/README.md
    - tests/**/README.md
