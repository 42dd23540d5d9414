# Alert rules for Prometheus. They expect the nodes in a job named "sheepdog".
# Every node reports on the whole cluster; "max by (job)" makes one alert of that.
# "unless" leaves out the findings that an operator has acknowledged.
# A finding with the severity "info" is expected, as during a maintenance, and fires nothing.
groups:
  - name: sheepdog
    rules:
      - alert: GuestsWait
        expr: max by (job) (sheepdog_finding{code=~"no-quorum|rescuing|cut-off|joining|electing|data-lost|data-away|returning|too-few-copies|requests-wait"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Some guests are paused"
          description: "Run `sheep status`. It names the cause and the next step."

      - alert: HistoriesDiffer
        expr: >-
          max by (job, instance) (sheepdog_condition{condition=~"forked|split"}) == 1
          unless on (job, instance) sheepdog_finding_acknowledged{code=~"forked|split"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has changes that other nodes lack"
          description: "Guests may see old data. Run `sheep status` there before you remove or empty anything."

      - alert: CriticalFinding
        expr: max by (job, code, subject, subject_name) (sheepdog_finding{severity="critical",code!~"no-quorum|rescuing|cut-off|data-lost|data-away|too-few-copies|requests-wait|forked|split|drive-full|data-damaged|mirror-diverged"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Finding {{ $labels.code }} for {{ or $labels.subject_name $labels.subject `the cluster` }}"
          description: "`sheep status --all` has the remedies."

      - alert: NoNodeAnswers
        expr: max by (job) (up{job="sheepdog"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node answers"
          description: "All guests are paused, or Prometheus is cut off. Start the nodes."

      - alert: DiskFull
        expr: max by (job, subject, subject_name) (sheepdog_finding{code="drive-full"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The {{ or $labels.subject_name $labels.subject }} is full"
          description: "Writes fail. Run `sheep node disk add`, or delete VDIs or snapshots that you can do without."

      - alert: DiskNearFull
        expr: max by (job, subject, subject_name) (sheepdog_finding{code="drive-near-full"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The {{ or $labels.subject_name $labels.subject }} is nearly full"
          description: "Writes will fail soon. Run `sheep node disk add`, or delete VDIs or snapshots that you can do without."

      - alert: NoRoomForLog
        expr: >-
          max by (job, instance) (sheepdog_no_room) == 1
          unless on (job, instance) sheepdog_finding_acknowledged{code="log-full",own="true"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The first directory of {{ $labels.instance }} is full"
          description: "Guests pause if this happens to most voting nodes. Free space there."

      - alert: DataDamaged
        expr: max by (job) (sheepdog_finding{code="data-damaged"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        labels: {severity: critical}
        annotations:
          summary: "Some blocks are damaged, and no copy can repair them"
          description: "Run `sheep cluster check`. Restore the VDIs that it cannot repair from a backup."

      - alert: MetadataDamaged
        expr: >-
          max by (job, instance) (sheepdog_metadata_problem) == 1
          unless on (job, instance) sheepdog_finding_acknowledged{code="metadata-damaged",own="true"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The metadata of {{ $labels.instance }} is damaged, or its cluster map differs"
          description: "Run `sheep status`. It names the problem and the next step."

      - alert: MetadataRepaired
        expr: max by (job, subject, subject_name) (sheepdog_finding{code="metadata-repaired"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        labels: {severity: warning}
        annotations:
          summary: "The metadata of {{ or $labels.subject_name $labels.subject }} had to be repaired"
          description: "Check that machine's first drive and its memory."

      # A node that is down cannot say which target it is, so the two are only counted.
      # The second half finds nodes that are missing from the targets.
      - alert: NodeDown
        expr: >-
          up{job="sheepdog"} == 0
          unless on (job) (count by (job) (up{job="sheepdog"} == 0)
          <= count by (job) (max by (job, subject) (sheepdog_finding_acknowledged{code="node-down"} or sheepdog_finding{code="maintenance"}))
          unless on (job) (sheepdog_finding{code="node-down"} unless ignoring (own) sheepdog_finding_acknowledged))
          or (max by (job, subject, subject_name) (sheepdog_finding{code="node-down"} unless ignoring (own) sheepdog_finding_acknowledged)
          unless on (job) count by (job) (up{job="sheepdog"} == 0) >= count by (job) (max by (job, subject) (sheepdog_finding{code="node-down"})))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ or $labels.instance $labels.subject_name $labels.subject }} is down"
          description: "Start it. `journalctl -u sheep` on that machine says why it stopped."

      - alert: MajorityAtRisk
        expr: max by (job) (sheepdog_finding{code="quorum-at-risk",severity!="info"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One more failure of a voting node pauses all guests"
          description: "Start the nodes that are down. Stop no other node."

      - alert: DiskFailed
        expr: >-
          sheepdog_disk_failed == 1
          unless on (job, instance, disk) label_replace(sheepdog_finding_acknowledged{code=~"drive-failed|drive-missing",own="true"}, "disk", "$1", "subject", "drive (.*) of node .*")
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Drive {{ $labels.disk }} of {{ $labels.instance }} has failed or is missing"
          description: "Mount it, or replace it. `sheep node disk list` shows the error."

      - alert: SpaceLow
        expr: max by (job) (sheepdog_finding{code="space-low"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Little space is left"
          description: "`sheep cluster space` names the drive or zone that limits it. Add space there."

      # This one has a limit of its own, so that it can match the time that an order takes.
      - alert: SpaceRunsOut
        expr: >-
          min by (job, copies, code, class) (sheepdog_pool_full_in_seconds) < 30 * 86400
          unless on (job) sheepdog_finding_acknowledged{code="space-low"}
        for: 60m
        labels: {severity: warning}
        annotations:
          summary: "The space for VDIs with {{ with $labels.code }}code {{ . }}{{ else }}{{ $labels.copies }} copies{{ end }} will be full within 30 days"
          description: "`sheep cluster space` has the forecast. Order drives or nodes."

      - alert: NoSpaceToRebuild
        expr: max by (job) (sheepdog_finding{code="space-low"} unless ignoring (own) sheepdog_finding_acknowledged) == 1 and max by (job) (sheepdog_rebuild_missing_bytes) > 0
        for: 60m
        labels: {severity: warning}
        annotations:
          summary: "The other nodes lack the space to rebuild the largest one"
          description: "`sheep cluster space` says how much is missing, and where."

      - alert: LossNotSurvived
        expr: >-
          max by (job, loss) (sheepdog_survives{loss!="drive"}) == 0
          unless on (job) (sheepdog_finding{code=~"loss-not-survived|quorum-at-risk"}
          unless on (job) (sheepdog_finding{code=~"loss-not-survived|quorum-at-risk",severity!="info"} unless ignoring (own) sheepdog_finding_acknowledged))
        for: 60m
        labels: {severity: warning}
        annotations:
          summary: "The loss of one {{ $labels.loss }} could pause guests"
          description: "`sheep status --all` names the exception and the remedy."

      - alert: DiskSlow
        expr: >-
          sheepdog_disk_slow == 1
          unless on (job, instance, disk) label_replace(sheepdog_finding_acknowledged{code="drive-slow",own="true"}, "disk", "$1", "subject", "drive (.*) of node .*")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Drive {{ $labels.disk }} of {{ $labels.instance }} is slow or failing"
          description: "Writes wait for it. Check the drive and what else uses it, or replace it."

      - alert: CopiesMissing
        expr: max by (job) (sheepdog_finding{code="copies-missing",severity!="info"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Some data has too few copies"
          description: "Run `sheep status`. Start the nodes that it names, or add a node."

      - alert: ShardsMissing
        expr: >-
          sum by (job) (sheepdog_shards_missing) > 0
          unless on (job) sheepdog_finding_acknowledged{code="copies-missing"}
          unless on (job) sheepdog_finding{code="copies-missing",severity="info"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Nodes in service lack shards of encoded data"
          description: "`sheep status --all` says why the rebuild does not proceed."

      - alert: EncodedDataUnreadable
        expr: >-
          sum by (job, state) (sheepdog_stripes_undecodable) > 0
          unless on (job) (sheepdog_finding_acknowledged{code=~"data-away|data-damaged"}
          unless on (job) (sheepdog_finding{code=~"data-away|data-damaged"} unless ignoring (own) sheepdog_finding_acknowledged))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Some encoded data has too few shards to be read"
          description: "Start the nodes that `sheep status` names. Restore what was given up."

      - alert: ResyncStuck
        expr: max by (job, subject, subject_name) (sheepdog_finding{code=~"job-stalled|stalled-unexplained|no-space-to-copy"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A resync or another background job makes no progress"
          description: "`sheep status --all` says what it waits for."

      # increase() misses the errors that a counter has at its first scrape. They are recent,
      # unless Prometheus itself has only just begun to scrape the job.
      - alert: RequestsFail
        expr: >-
          sum by (job, vdi) (
            (sheepdog_vdi_request_errors_total
              unless last_over_time(sheepdog_vdi_request_errors_total[1d] offset 10m)
              and on (job) up offset 10m)
            or increase(sheepdog_vdi_request_errors_total[10m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "Requests to VDI {{ $labels.vdi }} fail"
          description: "The log of the node or of the sheep-nbd that serves it says why."

      # A backup from the future would keep the alert quiet until then.
      - alert: BackupLate
        expr: >-
          abs(time() - (max by (job, vdi) (sheepdog_vdi_last_backup_timestamp_seconds) > 0)) > 26 * 3600
          unless on (job) sheepdog_finding_acknowledged{code="backup-late"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "VDI {{ $labels.vdi }} has no backup of the last 26 hours"
          description: "Check the output of `sheep backup run`, and the nodes' clocks."

      # Only in clusters that make backups.
      - alert: BackupMissing
        expr: >-
          max by (job, vdi) (last_over_time(sheepdog_vdi_last_backup_timestamp_seconds[10m])) == 0
          and on (job) max by (job) (last_over_time(sheepdog_vdi_last_backup_timestamp_seconds[10m])) > 0
          unless on (job) sheepdog_finding_acknowledged{code="backup-missing"}
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "VDI {{ $labels.vdi }} has never been backed up"
          description: "Include it in `sheep backup run`, or exempt it with `sheep vdi set NAME backup=false`."

      - alert: MirrorLagging
        expr: max by (job, set) (label_replace(sheepdog_finding{code="mirror-behind"} unless ignoring (own) sheepdog_finding_acknowledged, "set", "$1", "subject", "mirror (.*)")) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The standby of mirror set {{ $labels.set }} is behind"
          description: "A disaster would lose more data than planned. `sheep mirror status` has the reason."

      - alert: MirrorDiverged
        expr: >-
          max by (job, set) (sheepdog_mirror_diverged) > 0
          unless on (job, set) label_replace(sheepdog_finding_acknowledged{code="mirror-diverged"}, "set", "$1", "subject", "mirror (.*)")
        labels: {severity: critical}
        annotations:
          summary: "The two sites of mirror set {{ $labels.set }} have diverged"
          description: "Nothing is copied. Choose a site, and run `sheep mirror yield` at the other."

      - alert: CertificateExpires
        expr: >-
          sheepdog_nbd_tls_certificate_expiration_timestamp_seconds - time() < 14 * 86400
          unless on (job, instance) sheepdog_finding_acknowledged{code="credentials-expire",own="true",subject=~"certificate nbd .*"}
        labels: {severity: warning}
        annotations:
          summary: "The NBD certificate of {{ $labels.instance }} expires within two weeks"
          description: "Make a new one with `sheep tls server`."

      # The first four codes are settings that may be intended. The others have alerts of their own.
      - alert: WarningFinding
        expr: max by (job, code, subject, subject_name) (sheepdog_finding{severity="warning",code!~"cluster-open|security-weak|min-copies-low|code-no-spare|joining|electing|returning|log-full|metadata-damaged|metadata-repaired|drive-missing|drive-failed|drive-slow|node-down|copies-missing|quorum-at-risk|loss-not-survived|mirror-behind|backup-late|backup-missing|drive-near-full|space-low|no-space-to-copy|job-stalled|stalled-unexplained"} unless ignoring (own) sheepdog_finding_acknowledged) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Finding {{ $labels.code }} for {{ or $labels.subject_name $labels.subject `the cluster` }}"
          description: "`sheep status --all` has the remedies."

      - alert: BlocksRot
        expr: increase(sheepdog_scrub_bad_total[1d]) > 0
        labels: {severity: info}
        annotations:
          summary: "Drive {{ $labels.disk }} of {{ $labels.instance }} had bad blocks"
          description: "The scrub repairs them from other copies. Replace the drive if this continues."

      - alert: DeletedStillRead
        expr: max by (job) (sheepdog_deleted{state="read"}) > 0
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "A client keeps the space of a deleted snapshot"
          description: "`sheep status --all` names the client. Stop it."
