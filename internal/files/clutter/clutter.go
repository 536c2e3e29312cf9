// Package clutter recognizes the files and directories that operating systems, editors and cloud drives leave among a
// dataset's files. Directories, zip archives and tar archives all use its table to decide what to skip.
//
// A new name in the table changes the rows of datasets that contain it, and with them the meaning of saved positions.
package clutter

import (
	"path"
	"strings"
)

// A Kind describes a group of names. It is a phrase for messages.
type Kind string

// The kinds of clutter.
const (
	System        Kind = "a file of the operating system or of a file manager"
	Editor        Kind = "a file of an editor or another tool"
	Documentation Kind = "documentation"
	RecycleBin    Kind = "a deleted file in a recycle bin"
	Placeholder   Kind = "a placeholder for a file that is only in a cloud drive"
)

const iCloudSuffix = ".icloud"

// table lists the names of files and directories by kind. A name may contain one *, and matches in any case.
var table = map[Kind][]string{
	System: {
		"Thumbs.db", "ehthumbs.db", "ehthumbs_vista.db", "desktop.ini", "System Volume Information", "*:Zone.Identifier", // Windows
		".DS_Store", "._*", "__MACOSX", "Icon\r", ".AppleDouble", ".Spotlight-V100", ".fseventsd", ".TemporaryItems", // macOS
		"lost+found", ".directory", ".thumbnails", ".nomedia", // Linux and Android
		"@eaDir", ".@__thumb", // the thumbnails of Synology and QNAP
	},
	Editor:        {".ipynb_checkpoints", "__pycache__", ".git", ".idea", ".vscode", "~$*", ".~lock.*", "*~", ".*.swp"},
	Documentation: {"README.txt", "README.md", "LICENSE.txt", "LICENSE.md"},
	RecycleBin:    {"$RECYCLE.BIN", ".Trash", ".Trashes", ".Trash-*", ".trashed-*", "#recycle", "@Recycle"},
	Placeholder:   {".*" + iCloudSuffix, "*.nextcloud", "*.owncloud"},
}

// A Match is an element of a path that is clutter. It is the zero value if there is none.
type Match struct {
	Name string
	Kind Kind
}

// IsSkipped reports whether the match is left out of a dataset silently. A placeholder is not, because it stands for
// missing data.
func (m Match) IsSkipped() bool { return m.Kind != "" && m.Kind != Placeholder }

// Find returns the outermost element of a slash-separated path that is clutter. The path of a directory must end in a
// slash.
func Find(rel string) Match {
	for rel != "" {
		name, rest, isDir := strings.Cut(rel, "/")
		if kind := kindOf(name, isDir); kind != "" {
			return Match{name, kind}
		}
		rel = rest
	}
	return Match{}
}

// ICloudTarget returns the path of the file that a hidden placeholder of iCloud Drive stands for, such as a/b.jpg for
// a/.b.jpg.icloud. It returns false for any other path.
func ICloudTarget(rel string) (target string, ok bool) {
	dir, name := path.Split(rel)
	name, isHidden := strings.CutPrefix(name, ".")
	name, hasSuffix := strings.CutSuffix(name, iCloudSuffix)
	return dir + name, isHidden && hasSuffix && name != ""
}

// A rule is a parsed name of the table.
type rule struct {
	prefix, suffix string
	hasWildcard    bool
	kind           Kind
}

func (r *rule) matches(name string) bool {
	rest := len(name) - len(r.prefix) - len(r.suffix)
	return (rest == 0 || rest > 0 && r.hasWildcard) &&
		strings.EqualFold(name[:len(r.prefix)], r.prefix) && strings.EqualFold(name[len(name)-len(r.suffix):], r.suffix)
}

// rulesByFirst and rulesByLast index the rules by one byte, since a listing may have millions of names. A rule that
// begins with * is in rulesByLast.
var rulesByFirst, rulesByLast = indexRules()

func indexRules() (byFirst, byLast *[64][]rule) {
	byFirst, byLast = new([64][]rule), new([64][]rule)
	for _, kind := range []Kind{System, Editor, Documentation, RecycleBin, Placeholder} {
		for _, name := range table[kind] {
			r := rule{kind: kind}
			r.prefix, r.suffix, r.hasWildcard = strings.Cut(name, "*")
			rules := &byFirst[slot(name[0])]
			if r.prefix == "" {
				rules = &byLast[slot(name[len(name)-1])]
			}
			*rules = append(*rules, r)
		}
	}
	return byFirst, byLast
}

// slot maps a byte to an index below 64 that is the same for both cases of a letter.
func slot(c byte) byte { return c&0x1f | c&0x40>>1 }

func kindOf(name string, isDir bool) Kind {
	if name == "" || isDir && name[len(name)-1] == '~' { // editors back up only files, and "~" is a class in datasets of characters
		return ""
	}
	for _, rules := range [...][]rule{rulesByFirst[slot(name[0])], rulesByLast[slot(name[len(name)-1])]} {
		for i := range rules {
			if rules[i].matches(name) {
				return rules[i].kind
			}
		}
	}
	return ""
}
