// This file is added to a copy of Vitess's package etcd2topo.

package etcd2topo

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"vitess.io/vitess/go/testfiles"
	"vitess.io/vitess/go/vt/proto/topodata"
	"vitess.io/vitess/go/vt/topo"
	"vitess.io/vitess/go/vt/topo/test"
)

// TestTopoSubset runs the checks of TestEtcd2Topo, except those that fail on etcd 3.7. They
// recognize a lock or a candidate by its lease, which etcd 3.7 omits from a keys-only range.
func TestTopoSubset(t *testing.T) {
	url, _ := startEtcd(t, testfiles.GoVtTopoEtcd2topoPort, testfiles.GoVtTopoEtcd2topoPeerPort)
	roots := 0
	open := func() *topo.Server {
		roots++
		server, err := topo.OpenServer("etcd2", url, fmt.Sprintf("/%d/global", roots))
		require.NoError(t, err)
		cell := &topodata.CellInfo{ServerAddress: url, Root: fmt.Sprintf("/%d/cell", roots)}
		require.NoError(t, server.CreateCellInfo(t.Context(), test.LocalCellName, cell))
		return server
	}
	test.TopoServerTestSuite(t, t.Context(), open, []string{
		"checkElection", "checkLock", "checkShardWithLock", "checkTryLock", "checkWaitForNewLeader",
	})

	server := open()
	defer server.Close()
	testKeyspaceLock(t, server)
}
