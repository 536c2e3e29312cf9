package cli

import "testing"

func TestOutputInsideSourceIsRejected(t *testing.T) {
	const raw = "s3://bucket/raw"
	for _, end := range []string{"", "/", "/*", "/*/", "/**", "/**/*", "/*/**", "/*/*"} {
		if CheckOutputOutsideSources([]string{raw + end}, raw+"/out") == nil {
			t.Errorf("an output inside the source %s was accepted", raw+end)
		}
		for _, out := range []string{raw + "-out", raw + "/.out", raw + "/_out"} {
			if err := CheckOutputOutsideSources([]string{raw + end}, out); err != nil {
				t.Error(err)
			}
		}
	}
	if err := CheckOutputOutsideSources([]string{raw + "/**/*.jsonl"}, raw+"/out"); err != nil {
		t.Errorf("a pattern that matches no shard: %v", err)
	}
}
