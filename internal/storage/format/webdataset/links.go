package webdataset

import (
	"archive/tar"
	"path"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// maxLinkDepth limits how many symbolic links one name may pass through, since links can form a cycle.
const maxLinkDepth = 40

// resolveLinks turns each link in members into the file or directory that it refers to. A link stays a link if its target
// is not in the archive.
func resolveLinks(notes note.Sink, members []tarMember) {
	byName := make(map[string]*tarMember, len(members))
	follow := func(link, target *tarMember) {
		link.kind, link.offset, link.size, link.target = target.kind, target.offset, target.size, target.target
		if link.key != "" && link.isFile() {
			notes.Correct(correction.TarLinks)
		} else if link.kind == tar.TypeDir {
			link.key = ""
		}
	}
	for i := range members {
		m := &members[i]
		name := cleanName(m.name)
		if target := byName[cleanName(m.target)]; m.kind == tar.TypeLink && target != nil { // a hard link's target precedes it
			if target == byName[name] { // tar stores a file that it is given twice as a link to itself
				m.kind, m.key = tar.TypeDir, ""
				continue
			}
			follow(m, target)
		}
		byName[name] = m
	}
	targets := map[int]*tarMember{} // applied afterwards, because a name may pass through links to directories
	for i := range members {
		if members[i].kind == tar.TypeSymlink && members[i].key != "" {
			targets[i] = byName[resolvePath(byName, cleanName(members[i].name))]
		}
	}
	for i, target := range targets {
		if target != nil {
			follow(&members[i], target)
		}
	}
}

// resolvePath returns name with all symbolic links replaced by their targets. It returns "" if one of them is absolute,
// or if they form a cycle.
func resolvePath(byName map[string]*tarMember, name string) (resolved string) {
	for depth := 0; name != ""; {
		element, rest, _ := strings.Cut(name, "/")
		next := path.Join(resolved, element)
		m := byName[next]
		if m == nil || m.kind != tar.TypeSymlink {
			resolved, name = next, rest
			continue
		}
		if depth++; depth > maxLinkDepth || path.IsAbs(m.target) {
			return ""
		}
		name = m.target + "/" + rest
	}
	return resolved
}
