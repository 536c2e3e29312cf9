package disk

import (
	"fmt"
	"strings"
	"testing"
)

func TestCheckTargetSuggestsAzureURLWithoutSecrets(t *testing.T) {
	err := CheckTarget("abfss://box@acct.dfs.core.windows.net/out?sv=1&sig=hush")
	if !strings.HasSuffix(fmt.Sprint(err), "(in this case, az://box/out and AZURE_STORAGE_ACCOUNT=acct)") || strings.Contains(err.Error(), "hush") {
		t.Errorf("got %v, want an error that suggests an az:// URL and omits the signature", err)
	}
}
