//go:build !nocloud

package s3

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/config"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

const adviceVirtualHost = "if the server requires virtual-hosted-style URLs, run aws configure set s3.addressing_style virtual"

// UsePathStyle reports whether to put the bucket name in the URL path instead of the host name. It follows the AWS
// profile's addressing_style setting, which the Go SDK ignores. By default, only custom endpoints use path style.
func UsePathStyle(ctx context.Context, hasCustomEndpoint bool) bool {
	profile := cmp.Or(os.Getenv("AWS_PROFILE"), os.Getenv("AWS_DEFAULT_PROFILE"), "default")
	configFile := cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename())
	credentialsFile := cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename())
	sections := []string{"profile " + profile}
	if profile == "default" {
		sections = append(sections, profile)
	}
	style := cmp.Or(addressingStyle(remote.ReadText(credentialsFile), profile), addressingStyle(remote.ReadText(configFile), sections...))
	switch style {
	case "path":
		return true
	case "virtual":
		return false
	case "", "auto":
	default:
		remote.Warnf(ctx, "the AWS profile %s has an unknown addressing_style, which is ignored; use virtual, path or auto", profile)
	}
	return hasCustomEndpoint
}

// addressingStyle returns the addressing_style setting from the given sections of text, the content of an AWS
// configuration file. It returns "" if the setting is absent. The syntax is:
//
//	[profile name]
//	s3 =
//	    addressing_style = virtual
func addressingStyle(text string, sections ...string) (style string) {
	const outside = -1
	inSection := false
	s3Indent := outside // indentation of the enclosing "s3 =" line
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		line = line[:strings.IndexAny(line+"#", "#;")]
		indent := len(line) - len(strings.TrimLeft(line, " \t"))
		line = strings.TrimSpace(line)
		name, value, _ := strings.Cut(line, "=")
		name = strings.ToLower(strings.TrimSpace(name))
		switch {
		case line == "":
		case line[0] == '[':
			words := strings.Fields(strings.NewReplacer(`"`, "", "'", "").Replace(strings.Trim(line, "[]")))
			inSection = slices.Contains(sections, strings.Join(words, " "))
			s3Indent = outside
		case s3Indent != outside && indent > s3Indent:
			if name == "addressing_style" {
				style = strings.ToLower(strings.TrimSpace(value))
			}
		case inSection && name == "s3":
			s3Indent = indent
		default:
			s3Indent = outside
		}
	}
	return style
}

// isPathStyleError reports whether an S3 error code may mean that the server does not support path-style URLs. This
// includes BadRequest, the generic code that the SDK uses for a HEAD response, which has no body.
func isPathStyleError(code string) bool {
	return strings.Contains(code, "PathStyle") || code == "SecondLevelDomainForbidden" || code == "BadRequest"
}
