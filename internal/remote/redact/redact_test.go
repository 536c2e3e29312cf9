package redact

import (
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestURLCredentialsAreRedacted(t *testing.T) {
	for path, want := range map[string]string{
		"https://me:secret@host:8443/a.csv?sig=secret,secret#secret":  "https://host:8443/a.csv",
		"https://secret@host/a@2x.png":                                "https://host/a@2x.png",
		"https://me:sec/r?et@host/a":                                  "https://host/a",
		"https://me:sec@ret@host/a":                                   "https://host/a",
		"HTTPS://host/a?next=s3://secret":                             "HTTPS://host/a",
		"https://host/{a?sig=secret,b?sig=secret}&t=secret":           "https://host/{a,b}",
		"https://host/a-{0..9}.tar?sig={secret,secret}":               "https://host/a-{0..9}.tar",
		"{http://a:secret@h/a?secret,s3://b/part-?.csv}":              "{http://h/a,s3://b/part-?.csv}",
		"s3://key:sec/ret@bucket/a?X-Amz-Signature=secret":            "s3://bucket/a",
		"az://box/a?sv=2024-11-04&se=2030-01-01T00:00:00Z&sig=secret": "az://box/a",
		"gs://b/a?X-Goog-Algorithm=a&X-Goog-Signature=secret":         "gs://b/a",
		"ftp://h/x?api_key=secret":                                    "ftp://h/x",
		"s3a://b/x?api_key=secret":                                    "s3a://b/x",
		"https://h:8080?u=a@b&sig=secret":                             "https://h:8080",
		"https://h?u=a:b@c&sig=secret":                                "https://h",
		"https://me:secret@h:8080?u=a@b&sig=secret":                   "https://h:8080",
		"abfss://me:secret@account/a":                                 "abfss://account/a",
		"s3://secret@bucket/a":                                        "s3://bucket/a",
		"abfss://box@account.dfs.test/a?sv=1&sig=secret":              "abfss://box@account.dfs.test/a",
		"{az://box@account/a,https://secret@h/a}":                     "{az://box@account/a,https://h/a}",
		"gs://b/#1/part-?.csv":                                        "",
		"az://box/day-?/key=1/a.csv":                                  "",
		"https://host:8443/a@2x.png":                                  "",
		"https://[::1]:8443/a@2x.png":                                 "",
		"hf://datasets/user/set@v1/#?.csv":                            "",
		"data/a:b@c/part-?.csv":                                       "",
	} {
		if want == "" {
			want = path
		}
		if got := Path(path); got != want {
			t.Errorf("Path(%s) = %s, want %s", path, got, want)
		}
		if got := Text("why? '" + path + "': no rows"); got != "why? '"+want+"': no rows" {
			t.Errorf("Text of %s: %s", path, got)
		}
	}
}
