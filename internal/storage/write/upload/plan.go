package upload

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
)

// version is the format version of an upload's bookkeeping objects.
const version = 1

// plan contains the settings that all attempts of an upload must agree on.
type plan struct {
	Version int             `json:"version"`
	Parts   int             `json:"parts"`
	Plan    json.RawMessage `json:"plan,omitempty"`
}

func (a *Attempt) plan() plan { return plan{version, a.cfg.Parts, a.cfg.Plan} }

// maxPlanTries limits how often storePlan tries when the store reports that the plan exists, but then cannot find it.
const maxPlanTries = 20

// storePlan stores this attempt's plan. If another attempt has already stored a plan, it checks that the two are
// compatible.
func (a *Attempt) storePlan() error {
	for range maxPlanTries {
		err := a.out.createJSON(a.ctx, planName, a.plan())
		if !errors.Is(err, fs.ErrExist) {
			return err
		}
		var stored plan
		err = a.out.getJSON(a.ctx, planName, &stored)
		switch {
		case errors.Is(err, fs.ErrNotExist): // the plan was just removed; try again
		case err != nil:
			return err
		case a.cfg.Parts == 1 && !a.cfg.Announced: // a single part may restart with a different plan, which is stored in its records
			return a.checkVersionAndParts(&stored)
		default:
			return a.checkCompatible(&stored)
		}
	}
	return fmt.Errorf("object storage reports that %s already exists, but the object cannot be found; "+
		"check whether a proxy is serving stale responses", a.out.url(planName))
}

// checkPlan checks that the stored plan is compatible with this attempt, without writing anything. A missing plan is
// an error only if Config.Announced is set.
func (a *Attempt) checkPlan(found *listing) error {
	var stored plan
	err := fs.ErrNotExist
	if found.has(planName) {
		err = a.out.getJSON(a.ctx, planName, &stored)
	}
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && a.cfg.Announced:
		return fmt.Errorf("no upload in progress was found at %s: the write was aborted, "+
			"or this machine is connected to different storage; check the endpoint and credentials", a.out)
	case missing:
		return nil
	case err != nil:
		return err
	case a.cfg.Announced:
		return a.checkCompatible(&stored)
	}
	return a.checkVersionAndParts(&stored)
}

func (a *Attempt) checkVersionAndParts(stored *plan) error {
	switch {
	case stored.Version != version:
		return fmt.Errorf("%s: %w: the earlier write was started by a different version of shardfeed; finish it with "+
			"that version, or delete all objects under the output prefix", a.out, errUnfinished)
	case stored.Parts != a.cfg.Parts:
		return fmt.Errorf("%s: %w: cannot resume because the number of parts was %d, but is now %d; use the original "+
			"number, or delete all objects under the output prefix to start again", a.out, errUnfinished, stored.Parts, a.cfg.Parts)
	}
	return nil
}

func (a *Attempt) checkCompatible(stored *plan) error {
	if err := a.checkVersionAndParts(stored); err != nil {
		return err
	}
	if a.cfg.Agree != nil {
		return a.cfg.Agree(stored.Plan)
	}
	if !bytes.Equal(stored.Plan, a.cfg.Plan) {
		return fmt.Errorf("%s: %w: the earlier write was started with different settings; use the same source and "+
			"options, or delete all objects under the output prefix to start again", a.out, errUnfinished)
	}
	return nil
}

// normalizeJSON re-encodes text as json.Marshal would store it, so that it can be compared byte for byte with a
// stored copy.
func normalizeJSON(text json.RawMessage) (json.RawMessage, error) {
	if len(text) == 0 {
		return nil, nil
	}
	return json.Marshal(text)
}
