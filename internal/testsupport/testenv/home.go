package testenv

// T is the subset of testing.TB that NewHome needs.
type T interface {
	TempDir() string
	Setenv(name, value string)
}

// NewHome gives the test and its subprocesses an empty home directory, which it returns, and an empty temporary
// directory. It also clears SHARDFEED_TOKEN, so that ranks generate their default secret there.
func NewHome(t T) string {
	home, temp := t.TempDir(), t.TempDir()
	for name, value := range map[string]string{
		"HOME": home, "USERPROFILE": home, "AppData": home, "XDG_CONFIG_HOME": "",
		"TMPDIR": temp, "TMP": temp,
		"SHARDFEED_TOKEN": "",
	} {
		t.Setenv(name, value)
	}
	return home
}
