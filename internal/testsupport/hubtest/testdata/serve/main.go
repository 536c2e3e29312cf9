// Command serve serves the files of a directory as a hubtest.Hub, for the Python tests.
//
// It prints a line of JSON that says how to reach it. For each line of standard input, it
// prints the requests so far. It ends with its standard input.
package main

import (
	"bufio"
	"encoding/json"
	"io/fs"
	"log"
	"os"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/hubtest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func main() {
	hub, dir := &hubtest.Hub{Limit: time.Second}, os.DirFS(os.Args[1])
	err := fs.WalkDir(dir, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := fs.ReadFile(dir, name)
		hub.Put(name, content)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	hub.CDN = testserver.StartTLS(nil, hub).URL
	server, out := testserver.StartTLS(nil, hub), json.NewEncoder(os.Stdout)
	out.Encode(map[string]string{
		"url": server.URL, "certificate": string(hubtest.Certificate(server)), "token": hubtest.Token, "signature": hubtest.Signature,
	})
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		out.Encode(hub.Requests())
	}
}
