package disk

import (
	"os"
	"strings"
	"testing"
)

func TestCheckOutputRejectsURLs(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, want := range map[string]string{
		"s3://bucket/x":              "s3://bucket/x; specify a local path",
		"S3://bucket":                "S3://bucket;",
		"s3:/bucket/x":               "s3://bucket/x;",
		"s3:":                        "s3://;",
		"my+store.v2:/x":             "my+store.v2://x;",
		"simplecache::gs:/bucket":    "simplecache::gs://bucket;",
		"/home/me/gs:/bucket/x":      "URL gs://bucket/x;",
		"https:/me:word@host/x?s=12": "https://host/x;",
		"file:///tmp/x":              "without file://",
	} {
		err := CheckOutput(name)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
	for _, name := range []string{"", "out", "/tmp/s3/x", "C:/data", "12:30/x", "run:1/x", "runs/lr:/x", "./exp:/x", "2024-01-01T10:00:00"} {
		err := CheckOutput(name)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	// An earlier release may have created a local directory named "s3:".
	if err := os.Mkdir("s3:", 0o777); err != nil {
		t.Skip(err)
	}
	if CheckOutput("s3:/bucket") == nil || CheckOutput("./s3:/bucket") != nil {
		t.Error("with a directory s3:, only ./s3:/bucket is local")
	}
}
