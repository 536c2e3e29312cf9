package rendezvous

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// FromURL returns the World that a URL describes, as the init_method of
// PyTorch's init_process_group does:
//
//	env://                                     like FromEnv; so is ""
//	tcp://node0:29500?rank=1&world_size=4      rank 0 listens at this address
//	file:///shared/run7?rank=1&world_size=4    rank 0 writes its address to this file
//
// If the query has no rank or world_size, they come from RANK and WORLD_SIZE.
// If both are set, they must be equal. For the address, the URL has priority
// over the environment. Other variables are used as in [FromEnv], except that
// with file:// all ranks are on this machine unless LOCAL_RANK and
// LOCAL_WORLD_SIZE are set.
//
// All ranks must be able to see the file. It may exist from an earlier run: see
// [Join]. Its name may contain percent-encoded bytes.
func FromURL(url string) (World, error) { return own(parseURL(url, os.Getenv, os.Args[1:])) }

// parseURL implements FromURL. args contains the program's command-line arguments.
func parseURL(url string, getenv func(string) string, args []string) (World, error) {
	if url == "" || url == "env://" {
		return parseEnv(getenv, args)
	}
	v := newVariables(getenv)
	scheme, rest, found := strings.Cut(url, "://")
	place, query, _ := strings.Cut(rest, "?")
	var w World
	switch scheme = strings.ToLower(scheme); {
	case !found:
		v.complain("the URL has no scheme")
	case strings.Contains(rest, "#"):
		v.complain("the URL must not contain '#' (escape it as %%23)")
	case scheme == "env":
		if place != "" {
			v.complain("an env:// URL must not have a host or path, but got %q", place)
		}
		v.query(query)
		w = v.world(args, v.address)
	case scheme == "tcp":
		addr := v.hostPort(place)
		v.query(query)
		w = v.world(args, func(w *World) { w.Addr = addr })
		if !sameAddr(addr, getenv("SHARDFEED_ADDR")) {
			w.ListenFD = 0 // the inherited listener is bound to a different address
		}
	case scheme == "file":
		file := v.file(place)
		v.query(query)
		w = v.world(args, func(*World) {})
		w.ListenFD = 0
		if w.Size != 1 {
			w.File = file
		}
	default:
		v.complain("unsupported URL scheme %q", scheme)
	}
	if len(v.wrong) > 0 {
		return World{}, fmt.Errorf("rendezvous: invalid URL %q: %s; "+
			"use env://, tcp://host:port or file:///path "+
			"(with ?rank=R&world_size=W if RANK and WORLD_SIZE are not set)", url, strings.Join(v.wrong, "; "))
	}
	return w, nil
}

// applyQuery parses the rank and world_size parameters in a URL query string, and makes v.get return them as RANK and
// WORLD_SIZE. It records an error if they conflict with the environment.
func (v *variables) query(text string) {
	keys := map[string]string{"rank": "RANK", "world_size": "WORLD_SIZE"}
	query, err := url.ParseQuery(text)
	if err != nil {
		v.complain("invalid URL query: %v", err)
	}
	env, given := v.get, map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(query)) {
		values, name := query[key], keys[key]
		switch {
		case name == "":
			v.complain("unknown query parameter %q: must be rank or world_size", key)
		case len(values) > 1:
			v.complain("query parameter %s is specified %d times", key, len(values))
		case values[0] != "" && env(name) != "" && values[0] != env(name):
			v.complain("query parameter %s=%s does not match environment variable %s=%s",
				key, values[0], v.name(name), env(name))
		}
		given[name] = values[0]
	}
	v.get = func(name string) string { return cmp.Or(given[name], env(name)) }
}

// parseHostPort returns the host:port in location, the text between "tcp://" and the query in a URL. If it is
// invalid, parseHostPort records an error and returns "".
func (v *variables) hostPort(place string) string {
	place, err := url.PathUnescape(place)
	if err != nil {
		v.complain("%v", err)
		return ""
	}
	host, port, err := net.SplitHostPort(place)
	switch n, e := strconv.Atoi(port); {
	case err != nil && !strings.Contains(strings.TrimPrefix(place, "["), ":"):
		v.complain("address %q has no port", place)
	case err != nil:
		v.complain("%v", err)
	case host == "" || strings.ContainsAny(place, "/@ "):
		v.complain("invalid address %q: must be host:port", place)
	case e != nil || n < 1 || n > 65535:
		v.complain("invalid port %q: must be an integer between 1 and 65535", port)
	default:
		return net.JoinHostPort(host, strconv.Itoa(n))
	}
	return ""
}

// parseFilePath returns the file path in location, the text between "file://" and the query in a URL. If it is
// invalid, parseFilePath records an error and returns "".
func (v *variables) file(place string) string {
	path, err := url.PathUnescape(place)
	switch {
	case err != nil:
		v.complain("%v", err)
	case path == "":
		v.complain("the file:// URL has no path")
	case path[0] != '/':
		host, _, _ := strings.Cut(path, "/")
		v.complain("the URL path is not absolute, so %q would be interpreted as a host name", host)
	case strings.HasSuffix(path, "/") || strings.Contains(path, "\x00"):
		v.complain("URL path %q is not a valid file name", path)
	default:
		if runtime.GOOS == "windows" {
			path = strings.TrimPrefix(path, "/") // turns /C:/run7 into C:/run7
		}
		return filepath.Clean(filepath.FromSlash(path))
	}
	return ""
}

// sameAddr reports whether two host:port addresses are equal, treating all loopback hosts as equivalent.
func sameAddr(a, b string) bool {
	_, portA, _ := net.SplitHostPort(a)
	_, portB, _ := net.SplitHostPort(b)
	return a == b || portA == portB && loopback(a) && loopback(b)
}
