# The navigation of `make site`, by task. Each page in docs/ and in the top folder must be listed, by the path of its English
# file. The Chinese site shows PAGE.zh.md in its place if there is one. A page's title is its first heading.
# A folder or a file that is not Markdown is shown as a listing.
- en: Start
  zh: 入门
  pages:
    - README.md
    - docs/install.md
    - docs/tutorial.md
    - docs/deploy.md
    - docs/applications.md
    - docs/browse.md
    - docs/glossary.md
    - docs/README.md
- en: End an outage
  zh: 处理故障
  pages:
    - docs/down.md
    - docs/lost-writes.md
    - docs/rescue.md
- en: Set up
  zh: 选型和搭建
  pages:
    - docs/size.md
    - docs/size-examples.md
    - docs/tencent-or-alibaba.md
    - docs/two-servers.md
    - docs/cheap-servers.md
    - docs/login.md
    - docs/firewalls.md
    - docs/systems.md
    - docs/engines.md
    - docs/modules.md
    - docs/access.md
    - docs/accounts.md
    - docs/endpoint.md
    - docs/shared-hosts.md
- en: Back up and restore
  zh: 备份和恢复
  pages:
    - docs/backup.md
    - docs/restore.md
    - docs/buckets.md
- en: Watch and find problems
  zh: 监控和诊断
  pages:
    - docs/alerts.md
    - docs/watch.md
    - docs/check.md
    - docs/top.md
    - docs/keys.md
    - docs/failures.md
- en: Change
  zh: 变更
  pages:
    - docs/edits.md
    - docs/update.md
    - docs/window.md
    - docs/change.md
    - docs/grow.md
- en: Migrate and take over
  zh: 迁移和接管
  pages:
    - docs/compose.md
    - docs/migrate.md
    - docs/migrate-trouble.md
    - docs/takeover.md
- en: Reference
  zh: 参考
  pages:
    - docs/commands.md
    - docs/redkeep.example.yaml
    - docs/examples
    - docs/spelling.md
    - docs/scripting.md
    - docs/findings.md
    - docs/backup-details.md
    - docs/watch-details.md
    - docs/data.md
    - docs/limits.md
    - docs/measurements.md
    - docs/compatibility.md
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
    - tests/releases/offered/exceptions.toml
