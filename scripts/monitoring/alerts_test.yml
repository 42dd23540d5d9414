# promtool test rules alerts_test.yml
# In each test the trouble begins at minute 10. The alert must fire when it is due, and no earlier.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="copies-missing"}', values: 1x9 0x30}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="electing"}', values: 0x9 1 0x30}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="no-quorum"}', values: 0x10 1x30}
    alert_rule_test:
      - {alertname: GuestsWait, eval_time: 10m, exp_alerts: []}
      - alertname: GuestsWait
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog}
            exp_annotations:
              summary: "Some guests are paused"
              description: "Run `sheep status`. It names the cause and the next step."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_condition{job="sheepdog",instance="a:7000",condition="forked"}', values: 0x9 1x30}
    alert_rule_test:
      - {alertname: HistoriesDiffer, eval_time: 10m, exp_alerts: []}
      - alertname: HistoriesDiffer
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog, instance: "a:7000"}
            exp_annotations:
              summary: "a:7000 has changes that other nodes lack"
              description: "Guests may see old data. Run `sheep status` there before you remove or empty anything."

  - interval: 1m
    input_series:
      - {series: 'up{job="sheepdog",instance="a:7000"}', values: 0x40}
      - {series: 'up{job="sheepdog",instance="b:7000"}', values: 1x9 0x30}
    alert_rule_test:
      - {alertname: NoNodeAnswers, eval_time: 10m, exp_alerts: []}
      - alertname: NoNodeAnswers
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog}
            exp_annotations:
              summary: "No node answers"
              description: "All guests are paused, or Prometheus is cut off. Start the nodes."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="space-low"}', values: _x10 1x90}
    alert_rule_test:
      - {alertname: SpaceLow, eval_time: 24m, exp_alerts: []}
      - alertname: SpaceLow
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog}
            exp_annotations:
              summary: "Little space is left"
              description: "`sheep cluster space` names the drive or zone that limits it. Add space there."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_pool_full_in_seconds{job="sheepdog",instance="a:7000",pool="0",copies="3"}', values: 3000000x9 2000000x90}
    alert_rule_test:
      - {alertname: SpaceRunsOut, eval_time: 69m, exp_alerts: []}
      - alertname: SpaceRunsOut
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, copies: "3"}
            exp_annotations:
              summary: "The space for VDIs with 3 copies will be full within 30 days"
              description: "`sheep cluster space` has the forecast. Order drives or nodes."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="space-low"}', values: 1x100}
      - {series: 'sheepdog_rebuild_missing_bytes{job="sheepdog",instance="a:7000"}', values: 0x9 5000x90}
    alert_rule_test:
      - {alertname: NoSpaceToRebuild, eval_time: 69m, exp_alerts: []}
      - alertname: NoSpaceToRebuild
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog}
            exp_annotations:
              summary: "The other nodes lack the space to rebuild the largest one"
              description: "`sheep cluster space` says how much is missing, and where."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_survives{job="sheepdog",instance="a:7000",loss="zone"}', values: 1x9 0x90}
    alert_rule_test:
      - {alertname: LossNotSurvived, eval_time: 69m, exp_alerts: []}
      - alertname: LossNotSurvived
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, loss: zone}
            exp_annotations:
              summary: "The loss of one zone could pause guests"
              description: "`sheep status --all` names the exception and the remedy."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_disk_slow{job="sheepdog",instance="a:7000",disk="/d"}', values: 0x9 1x90}
    alert_rule_test:
      - {alertname: DiskSlow, eval_time: 14m, exp_alerts: []}
      - alertname: DiskSlow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, instance: "a:7000", disk: "/d"}
            exp_annotations:
              summary: "Drive /d of a:7000 is slow or failing"
              description: "Writes wait for it. Check the drive and what else uses it, or replace it."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="drive-full",subject="drive /d of node 0"}', values: _x10 1x90}
    alert_rule_test:
      - {alertname: DiskFull, eval_time: 10m, exp_alerts: []}
      - alertname: DiskFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog, subject: drive /d of node 0}
            exp_annotations:
              summary: "The drive /d of node 0 is full"
              description: "Writes fail. Run `sheep node disk add`, or delete VDIs or snapshots that you can do without."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="drive-near-full",subject="drive /d of node 0"}', values: _x10 1x90}
    alert_rule_test:
      - {alertname: DiskNearFull, eval_time: 14m, exp_alerts: []}
      - alertname: DiskNearFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog, subject: drive /d of node 0}
            exp_annotations:
              summary: "The drive /d of node 0 is nearly full"
              description: "Writes will fail soon. Run `sheep node disk add`, or delete VDIs or snapshots that you can do without."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_no_room{job="sheepdog",instance="a:7000",for="log"}', values: 0x9 1x30}
    alert_rule_test:
      - {alertname: NoRoomForLog, eval_time: 10m, exp_alerts: []}
      - alertname: NoRoomForLog
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog, instance: "a:7000"}
            exp_annotations:
              summary: "The first directory of a:7000 is full"
              description: "Guests pause if this happens to most voting nodes. Free space there."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="data-damaged",severity="critical"}', values: _x10 1x30}
    alert_rule_test:
      - {alertname: DataDamaged, eval_time: 9m, exp_alerts: []}
      - alertname: DataDamaged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog}
            exp_annotations:
              summary: "Some blocks are damaged, and no copy can repair them"
              description: "Run `sheep cluster check`. Restore the VDIs that it cannot repair from a backup."

  - interval: 1m
    input_series:
      - {series: 'up{job="sheepdog",instance="a:7000"}', values: 1x9 0x30}
      - {series: 'up{job="other"}', values: 0x40}
    alert_rule_test:
      - {alertname: NodeDown, eval_time: 14m, exp_alerts: []}
      - alertname: NodeDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, instance: "a:7000"}
            exp_annotations:
              summary: "Node a:7000 is down"
              description: "Start it. `journalctl -u sheep` on that machine says why it stopped."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="quorum-at-risk"}', values: _x10 1x90}
    alert_rule_test:
      - {alertname: MajorityAtRisk, eval_time: 14m, exp_alerts: []}
      - alertname: MajorityAtRisk
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog}
            exp_annotations:
              summary: "One more failure of a voting node pauses all guests"
              description: "Start the nodes that are down. Stop no other node."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_disk_failed{job="sheepdog",instance="a:7000",disk="/d"}', values: 0x9 1x30}
    alert_rule_test:
      - {alertname: DiskFailed, eval_time: 10m, exp_alerts: []}
      - alertname: DiskFailed
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, instance: "a:7000", disk: "/d"}
            exp_annotations:
              summary: "Drive /d of a:7000 has failed or is missing"
              description: "Mount it, or replace it. `sheep node disk list` shows the error."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="copies-missing"}', values: _x10 1x30}
      - {series: 'sheepdog_finding{job="sheepdog",instance="b:7000",code="copies-missing"}', values: _x10 1x30}
    alert_rule_test:
      - {alertname: CopiesMissing, eval_time: 24m, exp_alerts: []}
      - alertname: CopiesMissing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog}
            exp_annotations:
              summary: "Some data has too few copies"
              description: "Run `sheep status`. Start the nodes that it names, or add a node."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="job-stalled",subject="node 2"}', values: _x10 1x90}
    alert_rule_test:
      - {alertname: ResyncStuck, eval_time: 24m, exp_alerts: []}
      - alertname: ResyncStuck
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, subject: node 2}
            exp_annotations:
              summary: "A resync or another background job makes no progress"
              description: "`sheep status --all` says what it waits for."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_vdi_request_errors_total{job="sheepdog",instance="a:7000",vdi="db",op="write"}', values: 3x9 4x30}
    alert_rule_test:
      - {alertname: RequestsFail, eval_time: 9m, exp_alerts: []}
      - alertname: RequestsFail
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, vdi: "db"}
            exp_annotations:
              summary: "Requests to VDI db fail"
              description: "The log of the node or of the sheep-nbd that serves it says why."

  # Errors before the first scrape of db count. Those of old are from before a gap in the scrapes.
  - interval: 1m
    input_series:
      - {series: 'up{job="sheepdog",instance="a:7000"}', values: 1x60}
      - {series: 'sheepdog_vdi_request_errors_total{job="sheepdog",instance="h:9000",vdi="db",op="write"}', values: _x30 2x30}
      - {series: 'sheepdog_vdi_request_errors_total{job="sheepdog",instance="h:9001",vdi="web",op="write"}', values: _x30 0x30}
      - {series: 'sheepdog_vdi_request_errors_total{job="sheepdog",instance="a:7000",vdi="old",op="write"}', values: 5x4 _x25 5x30}
    alert_rule_test:
      - {alertname: RequestsFail, eval_time: 2m, exp_alerts: []}
      - alertname: RequestsFail
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, vdi: "db"}
            exp_annotations:
              summary: "Requests to VDI db fail"
              description: "The log of the node or of the sheep-nbd that serves it says why."
      - {alertname: RequestsFail, eval_time: 41m, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'sheepdog_nbd_tls_certificate_expiration_timestamp_seconds{job="sheepdog",instance="a:7000"}', values: 1210170x40}
    alert_rule_test:
      - {alertname: CertificateExpires, eval_time: 9m, exp_alerts: []}
      - alertname: CertificateExpires
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, instance: "a:7000"}
            exp_annotations:
              summary: "The NBD certificate of a:7000 expires within two weeks"
              description: "Make a new one with `sheep tls server`."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_scrub_bad_total{job="sheepdog",instance="a:7000",disk="/d"}', values: 0x9 2x30}
    alert_rule_test:
      - {alertname: BlocksRot, eval_time: 9m, exp_alerts: []}
      - alertname: BlocksRot
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: info, job: sheepdog, instance: "a:7000", disk: "/d"}
            exp_annotations:
              summary: "Drive /d of a:7000 had bad blocks"
              description: "The scrub repairs them from other copies. Replace the drive if this continues."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_deleted{job="sheepdog",instance="a:7000",state="read"}', values: 0x9 1x1450}
    alert_rule_test:
      - {alertname: DeletedStillRead, eval_time: 1449m, exp_alerts: []}
      - alertname: DeletedStillRead
        eval_time: 1450m
        exp_alerts:
          - exp_labels: {severity: info, job: sheepdog}
            exp_annotations:
              summary: "A client keeps the space of a deleted snapshot"
              description: "`sheep status --all` names the client. Stop it."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_metadata_problem{job="sheepdog",instance="a:7000",problem="map-differs"}', values: 0x9 1x30}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="metadata-repaired",subject="node 0"}', values: _x10 1x90}
    alert_rule_test:
      - {alertname: MetadataDamaged, eval_time: 11m, exp_alerts: []}
      - alertname: MetadataDamaged
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog, instance: "a:7000"}
            exp_annotations:
              summary: "The metadata of a:7000 is damaged, or its cluster map differs"
              description: "Run `sheep status`. It names the problem and the next step."
      - {alertname: MetadataRepaired, eval_time: 9m, exp_alerts: []}
      - alertname: MetadataRepaired
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, subject: node 0}
            exp_annotations:
              summary: "The metadata of node 0 had to be repaired"
              description: "Check that machine's first drive and its memory."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_vdi_last_backup_timestamp_seconds{job="sheepdog",instance="a:7000",vdi="good"}', values: 60+60x1600}
      - {series: 'sheepdog_vdi_last_backup_timestamp_seconds{job="sheepdog",instance="a:7000",vdi="stuck"}', values: 60x1600}
      - {series: 'sheepdog_vdi_last_backup_timestamp_seconds{job="sheepdog",instance="a:7000",vdi="never"}', values: 0x800 stale}
      - {series: 'sheepdog_vdi_last_backup_timestamp_seconds{job="sheepdog",instance="b:7000",vdi="never"}', values: _x803 0x800}
      - {series: 'sheepdog_vdi_last_backup_timestamp_seconds{job="without",instance="c:7000",vdi="never"}', values: 0x1600}
    alert_rule_test:
      - {alertname: BackupLate, eval_time: 1571m, exp_alerts: []}
      - alertname: BackupLate
        eval_time: 1572m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, vdi: stuck}
            exp_annotations:
              summary: "VDI stuck has no backup of the last 26 hours"
              description: "Check the output of `sheep backup run`, and the nodes' clocks."
      - {alertname: BackupMissing, eval_time: 1559m, exp_alerts: []}
      - alertname: BackupMissing
        eval_time: 1560m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, vdi: never}
            exp_annotations:
              summary: "VDI never has never been backed up"
              description: "Include it in `sheep backup run`, or exempt it with `sheep vdi set NAME backup=false`."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="mirror-behind",subject="mirror shop"}', values: _x7 1x30}
      - {series: 'sheepdog_mirror_diverged{job="sheepdog",instance="a:7000",set="shop"}', values: 0x19 1x10}
    alert_rule_test:
      - {alertname: MirrorLagging, eval_time: 11m, exp_alerts: []}
      - alertname: MirrorLagging
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, set: shop}
            exp_annotations:
              summary: "The standby of mirror set shop is behind"
              description: "A disaster would lose more data than planned. `sheep mirror status` has the reason."
      - {alertname: MirrorDiverged, eval_time: 19m, exp_alerts: []}
      - alertname: MirrorDiverged
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog, set: shop}
            exp_annotations:
              summary: "The two sites of mirror set shop have diverged"
              description: "Nothing is copied. Choose a site, and run `sheep mirror yield` at the other."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_shards_missing{job="sheepdog",instance="a:7000"}', values: 0x9 5x30}
      - {series: 'sheepdog_stripes_undecodable{job="sheepdog",instance="a:7000",state="lost"}', values: 0x19 1x20}
    alert_rule_test:
      - {alertname: ShardsMissing, eval_time: 24m, exp_alerts: []}
      - alertname: ShardsMissing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog}
            exp_annotations:
              summary: "Nodes in service lack shards of encoded data"
              description: "`sheep status --all` says why the rebuild does not proceed."
      - {alertname: EncodedDataUnreadable, eval_time: 20m, exp_alerts: []}
      - alertname: EncodedDataUnreadable
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog, state: lost}
            exp_annotations:
              summary: "Some encoded data has too few shards to be read"
              description: "Start the nodes that `sheep status` names. Restore what was given up."

  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="superseded",severity="critical"}', values: _x10 1x30}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="data-away",severity="critical"}', values: 1x40}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="drain-blocked",severity="warning",subject="node 2"}', values: _x10 1x30}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="cluster-open",severity="warning"}', values: 1x40}
    alert_rule_test:
      - {alertname: CriticalFinding, eval_time: 10m, exp_alerts: []}
      - alertname: CriticalFinding
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: sheepdog, code: superseded}
            exp_annotations:
              summary: "Finding superseded for the cluster"
              description: "`sheep status --all` has the remedies."
      - {alertname: WarningFinding, eval_time: 24m, exp_alerts: []}
      - alertname: WarningFinding
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, code: drain-blocked, subject: node 2}
            exp_annotations:
              summary: "Finding drain-blocked for node 2"
              description: "`sheep status --all` has the remedies."

  # Acknowledged until minute 20.
  - interval: 1m
    input_series:
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="copies-missing",severity="warning",subject=""}', values: 1x40}
      - {series: 'sheepdog_finding_acknowledged{job="sheepdog",instance="a:7000",code="copies-missing",severity="warning",subject="",own="false"}', values: 1x20 stale}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="node-down",severity="warning",subject="node 1"}', values: 1x40}
      - {series: 'sheepdog_finding_acknowledged{job="sheepdog",instance="a:7000",code="node-down",severity="warning",subject="node 1",own="false"}', values: 1x20 stale}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="drive-slow",severity="warning",subject="drive /d of node 0"}', values: 1x40}
      - {series: 'sheepdog_finding_acknowledged{job="sheepdog",instance="a:7000",code="drive-slow",severity="warning",subject="drive /d of node 0",own="true"}', values: 1x20 stale}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="clock-wrong",severity="warning",subject="node 0"}', values: 1x40}
      - {series: 'sheepdog_finding_acknowledged{job="sheepdog",instance="a:7000",code="clock-wrong",severity="warning",subject="node 0",own="true"}', values: 1x20 stale}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="quorum-at-risk",severity="warning",subject=""}', values: 1x40}
      - {series: 'sheepdog_finding_acknowledged{job="sheepdog",instance="a:7000",code="quorum-at-risk",severity="warning",subject="",own="false"}', values: 1x20 stale}
      - {series: 'up{job="sheepdog",instance="a:7000"}', values: 1x40}
      - {series: 'up{job="sheepdog",instance="b:7000"}', values: 0x40}
      - {series: 'sheepdog_disk_slow{job="sheepdog",instance="a:7000",disk="/d"}', values: 1x40}
      - {series: 'sheepdog_disk_slow{job="sheepdog",instance="c:7000",disk="/d"}', values: 0x9 1x30}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS)
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="DiskSlow",instance="c:7000"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 38m
        exp_samples:
          - {labels: '{alertname="CopiesMissing"}', value: 1}
          - {labels: '{alertname="DiskSlow"}', value: 2}
          - {labels: '{alertname="MajorityAtRisk"}', value: 1}
          - {labels: '{alertname="NodeDown"}', value: 1}
          - {labels: '{alertname="WarningFinding"}', value: 1}

  # A maintenance of two hours fires nothing, until it overstays.
  - interval: 1m
    input_series:
      - {series: 'up{job="sheepdog",instance="a:7000"}', values: 1x200}
      - {series: 'up{job="sheepdog",instance="b:7000"}', values: 0x200}
      - {series: 'sheepdog_survives{job="sheepdog",instance="a:7000",loss="node"}', values: 0x200}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="maintenance",severity="info",subject="node 1"}', values: 1x119 stale}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="copies-missing",severity="info"}', values: 1x119 stale}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="copies-missing",severity="warning"}', values: _x120 1x80}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="quorum-at-risk",severity="info"}', values: 1x119 stale}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="quorum-at-risk",severity="warning"}', values: _x120 1x80}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="node-down",severity="warning",subject="node 1"}', values: _x120 1x80}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 119m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 190m
        exp_samples:
          - {labels: '{alertname="CopiesMissing"}', value: 1}
          - {labels: '{alertname="LossNotSurvived"}', value: 1}
          - {labels: '{alertname="MajorityAtRisk"}', value: 1}
          - {labels: '{alertname="NodeDown"}', value: 1}

  # A node that is no target is missed too: alone, then beside one that is, until it is acknowledged.
  - interval: 1m
    input_series:
      - {series: 'up{job="sheepdog",instance="a:7000"}', values: 1x60}
      - {series: 'up{job="sheepdog",instance="b:7000"}', values: 1x19 0x19 1x20}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="node-down",severity="warning",subject="node 1",subject_name="node2"}', values: _x20 1x19 stale}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="node-down",severity="warning",subject="node 3",subject_name="node4"}', values: 1x60}
      - {series: 'sheepdog_finding_acknowledged{job="sheepdog",instance="a:7000",code="node-down",severity="warning",subject="node 3",subject_name="node4"}', values: _x50 1x10}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing",subject_name="node4"})', eval_time: 30m, exp_samples: [{value: 1}]}
      - {expr: ALERTS, eval_time: 55m, exp_samples: []}
    alert_rule_test:
      - alertname: NodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, subject: node 3, subject_name: node4}
            exp_annotations:
              summary: "Node node4 is down"
              description: "Start it. `journalctl -u sheep` on that machine says why it stopped."

  # The maintenance of one node hides no other, and an alert has the name of its node.
  - interval: 1m
    input_series:
      - {series: 'up{job="sheepdog",instance="b:7000"}', values: 0x30}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="maintenance",severity="info",subject="node 0"}', values: 1x30}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="node-down",severity="warning",subject="node 1"}', values: 1x30}
      - {series: 'sheepdog_finding{job="sheepdog",instance="a:7000",code="clock-wrong",severity="warning",subject="node 0",subject_name="node3"}', values: 1x30}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="NodeDown"})', eval_time: 20m, exp_samples: [{value: 1}]}
    alert_rule_test:
      - alertname: WarningFinding
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: sheepdog, code: clock-wrong, subject: node 0, subject_name: node3}
            exp_annotations:
              summary: "Finding clock-wrong for node3"
              description: "`sheep status --all` has the remedies."
