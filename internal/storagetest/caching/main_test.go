// Package caching_test tests how datasets are downloaded and decoded into the cache, and evicted from it.
package caching_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestMain(m *testing.M) { testcache.Run(m) }
