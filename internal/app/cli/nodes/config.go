package nodes

import (
	"cmp"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/textfile"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Loopback is the node to ask on a machine without a configuration.
const Loopback = "127.0.0.1"

// defaultDir is the SHEEP_DIRS of sheep.service.
const defaultDir = "/var/lib/sheepdog"

// files are the environment files of sheep.service, in its order: the later one wins.
var files = []string{"/etc/sheepdog/sheep.env", "/etc/sheepdog/sheep.conf"}

// Config is what the machine's configuration says about nodes, as lists for Split.
type Config struct {
	Own   string // SHEEP_ADDRESS, else the node in SHEEP_OPTIONS, else Loopback
	Peers string // the hosts that this node joins
	Dir   string // the first directory of the node in SHEEP_OPTIONS; "": there is no such node

	TokenFile string // SHEEP_TOKEN_FILE
	Zone      string // SHEEP_ZONE
}

// Configured reads the machine's configuration. A file that cannot be read counts as empty.
func Configured() Config {
	c := parseConfig(configText())
	namesRecalled.Do(c.recallNames)
	return c
}

var namesRecalled sync.Once

// recallNames lets a program reach its machine's node by name while DNS is down. The name server
// may be a guest that this program is about to start.
func (c Config) recallNames() {
	named := func(addr string) bool { return wire.NameOf(addr) != "" }
	if c.Dir != "" && slices.ContainsFunc(Split(c.Own+","+c.Peers, 0), named) {
		wire.Remember(nodedir.ReadNames(c.Dir))
	}
}

// Variables are all that the machine's configuration sets.
func Variables() map[string]string { return variables(configText()) }

func configText() (text string) {
	for _, file := range files {
		b, _ := os.ReadFile(file)
		text += textfile.Decode(b) + "\n\n"
	}
	return text
}

func parseConfig(text string) Config {
	vars := variables(text)
	c := addresses(vars)
	c.TokenFile, c.Zone = vars[TokenVariable+"_FILE"], vars["SHEEP_ZONE"]
	return c
}

// Zone is the zone whose nodes this machine prefers for reads, or "" if none is named.
func Zone() string { return cmp.Or(os.Getenv("SHEEP_ZONE"), Configured().Zone) }

func addresses(vars map[string]string) Config {
	if list := vars["SHEEP_ADDRESS"]; list != "" {
		return Config{Own: list}
	}
	options := vars["SHEEP_OPTIONS"]
	listen := option(options, "listen")
	if listen == "" {
		return Config{Own: Loopback}
	}
	dir, _, _ := strings.Cut(cmp.Or(vars["SHEEP_DIRS"], defaultDir), ",")
	host, port := hostPort(listen)
	if subnet, err := netip.ParsePrefix(host); err == nil {
		if ip, found := wire.OwnAddress(subnet, func() []string { return nodedir.RegisteredAddrs(dir, nil) }); found {
			host = ip.String()
		} else {
			host = ""
		}
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = cmp.Or(option(options, "advertise"), Loopback)
	}
	var peers []string
	for _, gossip := range Split(option(options, "join"), 0) {
		peer, _ := hostPort(gossip)
		peers = append(peers, net.JoinHostPort(peer, port))
	}
	return Config{Own: net.JoinHostPort(host, port), Peers: strings.Join(peers, ","), Dir: dir}
}

// variables reads lines of NAME=VALUE or export NAME=VALUE. A value goes on in the next line after
// a backslash, and within quotes. A comment after it is dropped.
func variables(text string) map[string]string {
	vars := map[string]string{}
	for rest := strings.ReplaceAll(text, "\\\n", ""); rest != ""; {
		var line string
		line, rest, _ = strings.Cut(rest, "\n")
		name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok || strings.ContainsAny(name, "#;") {
			continue
		}
		if value = strings.TrimSpace(value); strings.IndexAny(value, `"'`) == 0 {
			value, rest, _ = strings.Cut(value[1:]+"\n"+rest, value[:1])
		} else {
			value = textfile.WithoutComments(value)
		}
		if words := strings.Fields(name); len(words) == 2 && words[0] == "export" {
			name = words[1]
		}
		vars[strings.TrimSpace(name)] = value
	}
	return vars
}

// plainVariable matches the variables that hold an address, a path, a name or a token.
var plainVariable = regexp.MustCompile(`^(SHEEP_(ADDRESS|ZONE|FREEZE_HOOK|\w*TOKEN|\w+_FILE)|AWS_(\w*(REGION|PROFILE|_FILE)|ENDPOINT_URL\w*|CA_BUNDLE|ACCESS_KEY_ID))$`)

// DropComments removes the comments from this process's variables. systemd takes a comment after a
// value in an environment file for part of the value.
func DropComments() {
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		if bare := textfile.WithoutComments(value); bare != value && plainVariable.MatchString(name) {
			os.Setenv(name, bare)
		}
	}
}

// option is the last value that a command line gives a flag.
func option(line, name string) (value string) {
	words := strings.Fields(strings.ReplaceAll(line, "=", " "))
	for i := 1; i < len(words); i++ {
		if words[i-1] == "--"+name || words[i-1] == "-"+name {
			value = strings.Trim(words[i], `"'`)
		}
	}
	return value
}
