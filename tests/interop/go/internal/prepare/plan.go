package prepare

import (
	"fmt"
	"math/rand/v2"

	"kvctl/interop/internal/cluster"
)

// A Stage is a point of a test at which members can be prepared.
type Stage int

// The stages, of which each member has one.
const (
	never Stage = iota
	// Early is followed by more writes, which make the preparation stale.
	Early
	// Late is just before the takeover.
	Late
)

// A Plan prepares and damages the members of a cluster whose membership is fixed. Its methods do
// nothing without -prepare.
type Plan struct {
	random   *rand.Rand
	dataDirs []string
	stages   []Stage
	run      func(member int) error
	isClean  bool
}

// NewPlan chooses a stage for each member, and run prepares a member. With seed 0, all members are
// prepared late and none is damaged, as for a measurement.
func NewPlan(seed uint64, dataDirs []string, run func(member int) error) *Plan {
	p := &Plan{random: Random(seed, 0), dataDirs: dataDirs, run: run, isClean: seed == 0}
	for range dataDirs {
		stage := []Stage{never, Early, Early, Late, Late}[p.random.IntN(5)]
		if p.isClean {
			stage = Late
		}
		p.stages = append(p.stages, stage)
	}
	return p
}

// PlanFor returns a plan for a cluster of etcd.
func PlanFor(seed uint64, c *cluster.Cluster) *Plan {
	var dataDirs []string
	for i := range c.Size() {
		dataDirs = append(dataDirs, c.DataDir(i))
	}
	return NewPlan(seed, dataDirs, func(i int) error { return Run(c.Flags(i)) })
}

// Reach prepares the members that have this stage. After the late stage, it damages some results.
func (p *Plan) Reach(stage Stage) error {
	if !*Enabled {
		return nil
	}
	for i, own := range p.stages {
		if own != stage {
			continue
		}
		if err := p.run(i); err != nil {
			return fmt.Errorf("prepare %s: %w", p.dataDirs[i], err)
		}
	}
	if stage != Late || p.isClean {
		return nil
	}
	done, err := Damage(p.random, p.dataDirs)
	for _, line := range done {
		fmt.Println("damage:", line)
	}
	return err
}
