package s3

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/user"
	"regexp"
	"slices"
	"strings"
)

// errNoCredentials means that neither the environment nor a file has an access key.
var errNoCredentials = errors.New("no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE")

// FromEnvironment reads the usual AWS_* variables, and takes what they omit from the profile in the
// credentials file and the config file. It runs no program and contacts no service. It fails if the
// configuration names an endpoint in a way that it cannot read, since requests would go to Amazon.
func FromEnvironment(getenv func(string) string) (Config, error) {
	c := Config{
		Endpoint:  cmp.Or(getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL")),
		Region:    cmp.Or(getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION")),
		CABundle:  getenv("AWS_CA_BUNDLE"),
		AccessKey: getenv("AWS_ACCESS_KEY_ID"), SecretKey: getenv("AWS_SECRET_ACCESS_KEY"), SessionToken: getenv("AWS_SESSION_TOKEN"),
	}
	if (c.AccessKey == "") != (c.SecretKey == "") {
		return c, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set")
	}
	name := cmp.Or(getenv("AWS_PROFILE"), getenv("AWS_DEFAULT_PROFILE"), "default")
	p, unread, err := readProfile(getenv, name, c.AccessKey == "")
	if err != nil && (c.AccessKey == "" || c.Endpoint == "") { // or else the files are not needed
		return c, err
	}
	c.Endpoint = cmp.Or(c.Endpoint, p["services.s3.endpoint_url"], p["s3.endpoint_url"], p["s3api.endpoint_url"], p["endpoint_url"])
	if unread = cmp.Or(unread, foreignVariable(getenv)); c.Endpoint == "" && unread != "" {
		return c, fmt.Errorf("%s names an S3 endpoint in a way that is not supported: set endpoint_url in the profile %s, or AWS_ENDPOINT_URL; for Amazon, it is https://%s",
			unread, name, amazonHost)
	}
	c.Region, c.CABundle, c.AddressingStyle = cmp.Or(c.Region, p["region"]), cmp.Or(c.CABundle, p["ca_bundle"]), p["s3.addressing_style"]
	if c.AccessKey != "" {
		return c, nil
	}
	c.AccessKey, c.SecretKey, c.SessionToken = p["aws_access_key_id"], p["aws_secret_access_key"], p["aws_session_token"]
	c.origin = &origin{getenv, c.Endpoint}
	switch {
	case len(p) == 0:
		return c, errNoCredentials
	case c.AccessKey == "" || c.SecretKey == "":
		return c, fmt.Errorf("the AWS profile %s needs aws_access_key_id and aws_secret_access_key", name)
	}
	return c, nil
}

// Getenv is os.Getenv for FromEnvironment. It also knows the home directory of a service, for
// which systemd sets no HOME.
func Getenv(name string) string {
	if name == "HOME" && os.Getenv(name) == "" {
		if u, err := user.Current(); err == nil {
			return u.HomeDir
		}
	}
	return os.Getenv(name)
}

// foreignVariable returns a variable that is set, and with which other programs name an endpoint.
func foreignVariable(getenv func(string) string) string {
	for _, name := range []string{"AWS_ENDPOINT", "AWS_ENDPOINTS", "AWS_S3_ENDPOINT", "AWS_S3_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3API",
		"S3_ENDPOINT", "S3_ENDPOINT_URL", "aws_endpoint_url"} {
		if getenv(name) != "" {
			return name
		}
	}
	return ""
}

// readProfile returns a profile, with its services section under "services.", and the place of a
// setting that may be meant as its endpoint. A profile that cannot be read in full is an error.
func readProfile(getenv func(string) string, name string, needsKeys bool) (p settings, endpoint string, err error) {
	config, err := readSections(getenv, "AWS_CONFIG_FILE", "config", true)
	if err != nil {
		return nil, "", err
	}
	credentials, err := readSections(getenv, "AWS_SHARED_CREDENTIALS_FILE", "credentials", needsKeys)
	if err != nil {
		return nil, "", err
	}
	// People mix up the two files' forms of a section's name. The later section wins.
	p, found := settings{}, name == "default"
	for _, section := range []settings{credentials["profile "+name], config[name], config["profile "+name], credentials[name]} {
		if section["aws_access_key_id"] != "" { // a token belongs to the key beside it
			delete(p, "aws_session_token")
		}
		maps.Copy(p, section)
		found = found || section != nil
	}
	if !found {
		return nil, "", fmt.Errorf("the AWS profile is %s, but the credentials file has no section [%[1]s], and the config file no [profile %[1]s]", name)
	}
	if services := p["services"]; services != "" {
		section := config["services "+services]
		if section == nil {
			return nil, "", fmt.Errorf("the AWS config file has no section [services %s], which the profile %s names", services, name)
		}
		p["services.s3.endpoint_url"] = cmp.Or(section["s3.endpoint_url"], section["s3api.endpoint_url"])
	}
	return p, cmp.Or(findEndpoint(config, "config", name, p), findEndpoint(credentials, "credentials", name, p)), nil
}

var (
	// likeEndpoint matches a setting, as KEY=VALUE, that may be meant as an endpoint.
	likeEndpoint = regexp.MustCompile(`(?i)endpoint|host_base|^(s3\w*\.)?(url|host|server)=`)
	// noEndpoint matches those that have another meaning, such as use_fips_endpoint=true.
	noEndpoint = regexp.MustCompile(`(?i)^(ec2_metadata|credential_process|sso_|role_|source_profile|services=|ca_bundle|aws_\w*(key|token))|` +
		`=(true|false|regional|legacy|preferred|disabled|required|auto)$`)
	// otherService matches the endpoint of a service such as DynamoDB, in a services section.
	otherService = regexp.MustCompile(`^(s3_\w+|[^s]\w*|s[^3]\w*)\.endpoint_url=`)
)

// findEndpoint returns the place of a setting that looks like an endpoint for S3, and does not
// belong to another profile. It never returns a value, which may hold a secret.
func findEndpoint(sections map[string]settings, file, name string, p settings) string {
	others := map[string]bool{} // the services sections of other profiles
	for _, section := range sections {
		others["services "+section["services"]] = section["services"] != p["services"]
	}
	for _, title := range slices.Sorted(maps.Keys(sections)) {
		services := strings.HasPrefix(title, "services ") && !others[title]
		if !services && title != "" && !strings.EqualFold(title, name) && !strings.EqualFold(title, "profile "+name) {
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(sections[title])) {
			switch line := key + "=" + sections[title][key]; {
			case !likeEndpoint.MatchString(line), noEndpoint.MatchString(line), services && otherService.MatchString(line):
			case title == "":
				return fmt.Sprintf("%s outside the profiles of the AWS %s file", key, file)
			default:
				return fmt.Sprintf("%s in [%s] of the AWS %s file", key, title, file)
			}
		}
	}
	return ""
}
