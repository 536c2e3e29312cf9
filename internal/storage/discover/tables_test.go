package discover

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTableLogsIgnoreDirectoryNames(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, content := range map[string]string{
		"http_logs/day=1/a.parquet":                      "PAR1",
		"http_logs/_delta_log/00000000000000000000.json": `{"remove":{"path":"day=1/a.parquet"}}`,
		"my_metadata/metadata/v1.metadata.json":          `{"a":1}`,
	} {
		err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(content), 0o666))
		if err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{
		"http_logs/day=1":                       "has no current rows",
		"my_metadata":                           "Iceberg table without data files",
		"my_metadata/metadata":                  "",
		"my_metadata/*/*.metadata.json":         "",
		"my_metadata/metadata/v1.metadata.json": "",
	} {
		_, err := Find(t.Context(), name, Options{Unread: func(string) {}})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", name, err, want)
		}
	}
}
