// Runs health checks and actions as Argo CD does, for the tests: gopher-lua is its Lua.
// A module of its own, so that a change here does not build the control plane anew.
module reprieve.dev/tools/argocd

go 1.27.0

tool reprieve.dev/tools/argocd

require (
	github.com/evanphx/json-patch/v5 v5.9.11
	github.com/yuin/gopher-lua v1.1.2
	layeh.com/gopher-json v0.0.0-20190114024228-97fed8db8427
	sigs.k8s.io/yaml v1.6.0
)

require go.yaml.in/yaml/v2 v2.4.2 // indirect
