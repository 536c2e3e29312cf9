// Package media_test tests datasets of images and clips in directories and archives, and their classes.
package media_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestMain(m *testing.M) { testcache.Run(m) }
