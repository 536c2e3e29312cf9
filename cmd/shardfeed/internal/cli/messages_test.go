package cli

import (
	"testing"

	"github.com/spf13/cobra"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestTranslateMessageReplacesOptionsWithFlags(t *testing.T) {
	cmd := &cobra.Command{Annotations: map[string]string{"Config.Images": "the image flags", "Images.Height": "--image-size"}}
	for _, name := range []string{"skip-bad", "split", "data-split", "order"} {
		cmd.Flags().String(name, "", "")
	}
	for message, want := range map[string]string{
		"slow; set Config.Order":                       "slow; set --order",
		"bad; set Options.Pad, or set Options.SkipBad": "bad; set --skip-bad",
		"bad; fix it, or set Options.Columns\nworse":   "bad; fix it\nworse",
		"lossy; set Images.Type in Config.Images":      "lossy",
		`bad; rename "a; Options.Pad" or Sepal.Width`:  `bad; rename "a; Options.Pad" or Sepal.Width`,
		`bad "a; b" for Options.Types`:                 `bad "a; b" for Options.Types`,
		"bad; set Options.Pad to 1, or to 2":           "bad",
		"bad; set Options.Pad: the cause":              "bad; set Options.Pad: the cause",
		"raise Options.SkipBad":                        "raise --skip-bad",
		"set Options.Split":                            "set --data-split",
		"convert: Options.Split is empty":              "convert: --split is empty",
		"set Options.Cache or Config.Workers":          "set Options.Cache or Config.Workers",
		`no column "Options.SkipBad"`:                  `no column "Options.SkipBad"`,
		"set it in Config.Images":                      "set it in the image flags",
		"remove Config.Images, Images.Height":          "remove --image-size",
		"open https://me:secret@host/a.csv":            "open https://host/a.csv",
	} {
		if got := TranslateMessage(cmd, message); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestHiddenCommandsKeepGoOptionNamesInMessages(t *testing.T) {
	const message = "bad; set Options.Pad"
	if got := TranslateMessage(&cobra.Command{Hidden: true}, message); got != message {
		t.Errorf("got %q, want %q", got, message)
	}
}
