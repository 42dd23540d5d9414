package main

import (
	"maps"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/plain"
)

func (s *shell) manCommand() *cli.Command {
	return &cli.Command{Name: "man", Usage: "print the manual page", Action: func(c *cli.Context) error {
		s.printf("%s", plain.Lines(guide.Page(c.App)))
		return nil
	}}
}

// guide goes into --help and the manual page.
var guide = &cmdline.Guide{Arguments: argumentWords, Examples: merged(examples, vdiExamples), FirstSteps: firstSteps, Topics: topics, Sections: []cmdline.Section{
	{Title: "EXIT STATUS", Terms: [][2]string{
		{"0", "done"}, {"1", "refused or failed"}, {"2", "no connection, or the system failed"}, {"3", "exists already"},
		{"4", "no space"}, {"5", "not found"}, {"64", "usage error"},
	}},
	{Title: "ENVIRONMENT", Terms: [][2]string{
		{"SHEEP_ADDRESS", "the nodes to contact, unless --address is given"},
		{"SHEEP_KEY_FILE, SHEEP_KEY_COMMAND", "the keys of encrypted VDIs, unless an option names them"},
		{"SHEEP_TOKEN", "a user's token for a secure cluster"},
		{"SHEEP_TOKEN_FILE", "a file that holds the token"},
		{"SHEEP_ZONE", "the zone to read from, on a machine without a node"},
	}},
	{Title: "FILES", Terms: [][2]string{
		{"/etc/sheepdog/sheep.conf", "the options of the local node; commands read its address there, or SHEEP_ADDRESS and SHEEP_TOKEN_FILE"},
		{defaultDir, "the node's data"},
	}},
	{Title: "SEE ALSO", Terms: [][2]string{
		{"sheep-nbd(8)", "serves one VDI to a virtual machine or to the kernel"},
		{"/usr/share/doc/sheepdog", "how to install and run a cluster"},
	}},
}}

// argumentWords explain arguments. The longest key that fits a command counts.
var argumentWords = map[string]string{
	"CLASS":  "a drive class, such as ssd or hdd; default restores the detected one",
	"NAME":   "a VDI's name",
	"NEW":    "the new name, without spaces, / and :",
	"SIZE":   "bytes, or a number with a unit: 512M, 10 GiB, 1.5T; units are powers of 1024",
	"OFFSET": "the first byte, such as 4096 or 1G (default: 0)",
	"LENGTH": "the number of bytes (default: all)",
	"NODE":   "a node's name, number or HOST:PORT, or self for the node that is contacted",
	"SET":    "a mirror set's name",
	"TENANT": "a tenant's name: up to 14 letters, digits, _ and -",
	"SHELL":  "bash, zsh or fish",

	"daemon DIR":              "a data directory, one for each drive",
	"cluster set KEY":         "one of the settings above",
	"cluster set VALUE":       "the new value, or default",
	"cluster import HOST":     "any node of the old cluster",
	"cluster watch ARG":       "an argument of the program, passed as given",
	"node DIR":                "the drive's directory on the node's machine",
	"node maintenance SWITCH": "on or off",
	"node profile KIND":       "cpu, heap, allocs or goroutine",
	"node profile FILE":       "a new file for the profile",

	"cluster acknowledge CODE": "the code of a finding, as sheep cluster info shows it",

	"cluster join TOKEN":  "the token printed by sheep cluster format or sheep cluster token create; - reads it from stdin",
	"cluster token ID":    "a token's id, as sheep cluster token list shows it, or the whole token",
	"cluster secure STEP": "accept, prefer or require",

	"vdi create NAME":   "the new VDI's name, without spaces, / and :",
	"vdi list NAME":     "a VDI's name, NAME:TAG, or a pattern such as 'web-*'",
	"vdi snapshot NAME": "a VDI's name; NAME:TAG also gives the snapshot's tag",
	"vdi resize SIZE":   "the new size, such as 40G, or a change, such as +10G or -1G; without a unit it is in bytes",
	"vdi import SOURCE": "an image file, which may be compressed, an nbd:// or sheepdog:// address, or - for stdin",
	"vdi import NAME":   "the new VDI's name",
	"vdi export NAME":   "a VDI; NAME:SNAP is one of its snapshots",
	"vdi export TARGET": "a new image file, a block device, an nbd:// address, or - for stdout",
	"vdi backup FILE":   "the file to write (default: stdout)",
	"vdi restore FILE":  "backup files, the oldest first (default: stdin)",
	"vdi recover DIR":   "the directory that the finding blocks-set-aside names",
	"vdi set KEY":       "one of the settings above, with = and its value",
	"vdi KEY":           "an attribute's name",
	"vdi VALUE":         "the attribute's value",

	"access USER":             "a user's name",
	"access ROLE":             "client, reader, operator or administrator",
	"access RIGHT":            "read, write or mirror; write includes read",
	"access PATTERN":          "a VDI's name, a pattern such as 'web-*', or NAME:SNAP for snapshots alone; with mirror, a mirror set",
	"access ID":               "a token's id, as sheep access token list shows it",
	"access DIR":              "the directory for the certificates and the key",
	"access token import DIR": "the directory with client-cert.pem and ca-cert.pem",
	"access WHO":              "everybody or readers",

	"nvme HOSTNQN":     "the host's name, from its /etc/nvme/hostnqn",
	"nvme grant NAME":  "a VDI; NAME:SNAP is one of its snapshots",
	"nvme revoke NAME": "a VDI; NAME:SNAP is one of its snapshots",

	"tenant HOSTNQN": "an NVMe host's name, from its /etc/nvme/hostnqn",

	"mirror run SITE":    "sheep://HOST, the other site; a list of its nodes has commas",
	"mirror keep RULE":   "how many moments to keep, such as '24 hourly, 7 daily'; none deletes them all",
	"mirror verify NAME": "a VDI of the set (default: all)",
	"mirror run SET":     "a mirror set's name, or a pattern such as 'shop*' (default: all)",

	"backup TARGET":        "a directory, or s3://BUCKET/PATH",
	"backup run TARGET":    "an existing directory, s3://BUCKET/PATH, or sheep://HOST for another cluster",
	"backup delete TARGET": "s3://BUCKET/PATH, or an encrypted directory",
	"backup run NAME":      "a VDI's name, or a pattern such as 'vm*'",
	"tls DIR":              "the directory of the certificates (default: /etc/sheepdog/tls)",
	"tls OUT-DIR":          "the directory for the new certificate and its key",
	"tls NAME":             "the client's name in its certificate",
	"disk DIR":             "a data directory of a stopped node",
	"disk OBJECT":          "the name of an object's file",

	"disk export NAME": "a VDI as sheep disk list shows it; NAME:SNAP is one of its snapshots",
	"disk export FILE": "a new image file, or - for stdout",
}

// examples has at least one command line for each command.
var examples = map[string][]string{
	"daemon": {"sheep daemon --secure --listen 10.0.0.1:7000 /var/lib/sheepdog", "sheep daemon --listen 10.0.0.2:7000 --join-token-file token.txt",
		"sheep daemon --secure --listen 10.0.0.0/24 --peer-listen 10.1.0.0/24",
		"sheep daemon --replace --secure --listen 10.0.0.3:7000 /var/lib/sheepdog,/mnt/disk2"},
	"setup":  {"sheep setup --drive /dev/sdb", "sheep setup --drive /dev/sdb --drive /dev/sdc --join TOKEN", "sheep setup --witness --join TOKEN"},
	"status": {"sheep status"},
	"dev":    {"sheep dev", "sheep dev --nodes 5 --dir ./cluster"},

	"cluster events":        {"sheep cluster events --since 7d"},
	"cluster info":          {"sheep cluster info", "sheep cluster info -a 10.0.0.1,10.0.0.2 --json"},
	"cluster acknowledge":   {"sheep cluster acknowledge node-down copies-missing --for 2d --reason 'a new board is ordered'", "sheep cluster acknowledge drive-slow --about node2 --undo"},
	"cluster wait":          {"sheep cluster wait --healthy", "sheep cluster wait --available --timeout 5m"},
	"cluster watch":         {"sheep cluster watch --exec logger -t sheepdog", "sheep cluster watch --repeat 24h --exec mail -s Sheepdog root"},
	"cluster doctor":        {"sheep cluster doctor", "sheep cluster doctor --skip backups,restarts --json", "sheep cluster doctor --bundle report.tar.gz"},
	"cluster join":          {"sheep cluster join - <token.txt"},
	"cluster token create":  {"sheep cluster token create", "sheep cluster token create --for 24h --uses 10 --raw"},
	"cluster token list":    {"sheep cluster token list"},
	"cluster token delete":  {"sheep cluster token delete 5f0c21aa"},
	"cluster secure":        {"sheep cluster secure", "sheep cluster secure accept", "sheep cluster secure --loopback closed"},
	"cluster rotate-ca":     {"sheep cluster rotate-ca", "sheep cluster rotate-ca --prepare"},
	"access token refresh":  {"(umask 077; sheep access token refresh >new.token)"},
	"cluster format":        {"sheep cluster format --copies 3"},
	"cluster shutdown":      {"sheep cluster shutdown"},
	"cluster upgrade":       {"sheep cluster upgrade"},
	"cluster set":           {"sheep cluster set recovery-speed 200M", "sheep cluster set rebuild-after default"},
	"cluster alter-copy":    {"sheep cluster alter-copy --copies 2"},
	"cluster import":        {"sheep cluster import sheepdog://10.0.1.1 --snapshots-only", "sheep cluster import sheepdog://10.0.1.1"},
	"cluster space":         {"sheep cluster space", "sheep cluster space --copies 2 --json"},
	"cluster check":         {"sheep cluster check"},
	"cluster rescue":        {"sheep cluster rescue --dry-run", "sheep cluster rescue", "sheep cluster rescue --join", "sheep cluster rescue --undo --dry-run"},
	"cluster recover force": {"sheep cluster recover force"},

	"node list":        {"sheep node list"},
	"node info":        {"sheep node info"},
	"node recovery":    {"sheep node recovery"},
	"node drain":       {"sheep node drain store3", "sheep node drain store3 --undo"},
	"node rm":          {"sheep node rm store3"},
	"node ok-to-stop":  {"sheep node ok-to-stop node2", "sheep node ok-to-stop node2 node3 --json"},
	"node maintenance": {"sheep node maintenance node2 on --for 2h", "sheep node maintenance node2 off", "sheep node maintenance self on --restart --wait 30m"},
	"node profile":     {"sheep node profile cpu cpu.pprof --seconds 10", "sheep node profile heap heap.pprof -a 10.0.0.2"},
	"node disk list":   {"sheep node disk list"},
	"node disk add":    {"sheep node disk add /mnt/disk2 -a 10.0.0.2"},
	"node disk class":  {"sheep node disk class /mnt/disk2 nvme -a 10.0.0.2"},
	"node disk remove": {"sheep node disk remove /mnt/disk2 -a 10.0.0.2"},

	"backup run":     {"sheep backup run /mnt/backup db 'vm*'", "sheep backup run s3://backups/sheep --lock 30d"},
	"backup list":    {"sheep backup list /mnt/backup", "sheep backup list /mnt/backup --late 2h"},
	"backup restore": {"sheep backup restore /mnt/backup db db-old --at 2026-12-20", "sheep backup restore /mnt/backup --all --settings", "sheep backup restore /mnt/backup --all 'shop-*'"},
	"backup serve":   {"sheep backup serve /mnt/backup db --at 2026-12-20 -k /run/db.sock"},
	"backup delete":  {"sheep backup delete s3://backups/sheep db-old"},
	"backup check":   {"sheep backup check /mnt/backup", "sheep backup check s3://backups/sheep --part 1/30 --bandwidth 10M"},

	"backup change-key": {"sheep backup change-key /mnt/backup --archive-key-file old.key --new-key-file new.key"},

	"mirror run":     {"sheep mirror run sheep://10.1.0.1 --peer-token-file site-a.token", "sheep mirror run sheep://10.1.0.1,10.1.0.2 'shop*' --every 30s --bandwidth 10M"},
	"mirror status":  {"sheep mirror status", "sheep mirror status --json"},
	"mirror demote":  {"sheep mirror demote shop"},
	"mirror promote": {"sheep mirror promote shop --wait 10m", "sheep mirror promote shop --force", "sheep mirror promote shop --force --to history-2026-12-26T190000Z"},
	"mirror keep":    {"sheep mirror keep shop '24 hourly, 7 daily'"},
	"mirror history": {"sheep mirror history shop"},
	"mirror verify":  {"sheep mirror verify shop --peer-token-file site-a.token", "sheep mirror verify shop vm-data --repair-from primary"},
	"mirror yield":   {"sheep mirror yield shop"},
	"mirror unpair":  {"sheep mirror unpair shop"},
	"mirror end":     {"sheep mirror end shop"},

	"nvme grant":  {"sheep nvme grant db nqn.2026-12.com.example:host1", "sheep nvme grant db nqn.2026-12.com.example:host2 --also"},
	"nvme revoke": {"sheep nvme revoke db nqn.2026-12.com.example:host1"},
	"nvme list":   {"sheep nvme list", "sheep nvme list db --json"},
	"nvme move":   {"sheep nvme move db node2"},
	"nvme secret": {"sheep nvme secret nqn.2026-12.com.example:host1", "sheep nvme secret --new --all", "sheep nvme secret --new --end-old nqn.2026-12.com.example:host1"},

	"access list":         {"sheep access list"},
	"access create":       {"(umask 077; sheep access create host1 >host1.token)", "sheep access create alice --role operator --for 90d", "sheep access create acme-csi --tenant acme"},
	"access delete":       {"sheep access delete alice"},
	"access role":         {"sheep access role alice administrator"},
	"access grant":        {"sheep access grant host1 write 'web-*'", "sheep access grant host1 read debian:v1", "sheep access grant site-b mirror shop"},
	"access revoke":       {"sheep access revoke host1 'web-*'"},
	"access token create": {"sheep access token create host1 --for 12h"},
	"access token import": {"sheep access token import ./web1"},
	"access token list":   {"sheep access token list"},
	"access token delete": {"sheep access token delete host1 3fa85f6457174562"},
	"access certificate":  {"sheep access certificate /etc/pki/sheepdog -a 10.0.0.1"},
	"access metrics":      {"sheep access metrics everybody"},
	"access log":          {"sheep access log --vdi web-1 --since 7d", "sheep access log --kind refusal --json"},

	"tenant list":   {"sheep tenant list"},
	"tenant create": {"sheep tenant create acme --size 2T --vdis 100 --snapshots 500"},
	"tenant set": {"sheep tenant set acme --size 4T", "sheep tenant set acme --snapshots none", "sheep tenant set acme --stored 9T --iops 2000 --bandwidth 200M",
		"sheep tenant set acme --default-snapshots '7 daily' --may-set snapshots,backup"},
	"tenant delete": {"sheep tenant delete acme"},

	"tenant host list":   {"sheep tenant host list"},
	"tenant host add":    {"sheep tenant host add acme nqn.2026-12.com.example:host1"},
	"tenant host remove": {"sheep tenant host remove acme nqn.2026-12.com.example:host1"},

	"tls init":   {"sheep tls init --host node1,10.0.0.1"},
	"tls server": {"sheep tls server ./node2 --host node2,10.0.0.2"},
	"tls client": {"sheep tls client web1 ./web1"},
	"tls show":   {"sheep tls show"},

	"disk list":   {"sheep disk list /mnt/node1 /mnt/node2"},
	"disk export": {"sheep disk export /var/lib/sheepdog vm1:monday vm1.qcow2", "sheep disk export /mnt/node1 /mnt/node2 vm1 vm1.raw --stale --holes"},

	"disk check": {"sheep disk check /var/lib/sheepdog"},
	"disk dump":  {"sheep disk dump /var/lib/sheepdog"},
	"completion": {"sheep completion bash >/etc/bash_completion.d/sheep", "sheep completion fish | source"},
	"man":        {"sheep man | man -l -"},
}

func merged(a, b map[string][]string) map[string][]string {
	all := maps.Clone(a)
	maps.Copy(all, b)
	return all
}
