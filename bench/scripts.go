package bench

import (
	"embed"

	"github.com/shardfeed/shardfeed/internal/measuring"
)

//go:embed peers/*.py recipes/__init__.py recipes/adapters.py recipes/meter.py recipes/pinning.py recipes/recipe.py
var scripts embed.FS

func init() { measuring.PeerScripts = scripts }
