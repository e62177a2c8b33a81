// Command policies enforces NetworkPolicies on a real node, with kube-router's controller.
//
// kube-router's own program also contains a router and a service proxy, which take minutes to build.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/cloudnativelabs/kube-router/v2/pkg/controllers/netpol"
	"github.com/cloudnativelabs/kube-router/v2/pkg/healthcheck"
	"github.com/cloudnativelabs/kube-router/v2/pkg/options"
	"github.com/cloudnativelabs/kube-router/v2/pkg/svcip"
	"github.com/cloudnativelabs/kube-router/v2/pkg/utils"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

// watches has the objects that the controller reads.
type watches struct {
	pods, namespaces, policies cache.SharedIndexInformer
}

func (w watches) Pods() cache.SharedIndexInformer            { return w.pods }
func (w watches) Namespaces() cache.SharedIndexInformer      { return w.namespaces }
func (w watches) NetworkPolicies() cache.SharedIndexInformer { return w.policies }

func main() {
	kubeconfig := flag.String("kubeconfig", "", "the cluster, whose Node has the name of this host")
	flag.Parse()

	log.Fatal(run(*kubeconfig))
}

// run returns only with an error.
func run(kubeconfig string) error {
	connection, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return fmt.Errorf("cannot read %s: %w", kubeconfig, err)
	}
	client, err := kubernetes.NewForConfig(connection)
	if err != nil {
		return err
	}
	waitForNode(client)

	controller, err := newController(client)
	if err != nil {
		return fmt.Errorf("cannot create the controller: %w", err)
	}

	// The controller blocks unless its heartbeats are read.
	heartbeats := make(chan *healthcheck.ControllerHeartbeat)
	go func() {
		for range heartbeats {
		}
	}()
	var running sync.WaitGroup
	running.Add(1)
	controller.Run(heartbeats, nil, &running)
	return fmt.Errorf("the controller has stopped")
}

// waitForNode returns once the kubelet has registered this node with its address.
func waitForNode(client kubernetes.Interface) {
	for {
		node, err := utils.GetNodeObject(client, "")
		if err == nil && len(node.Status.Addresses) > 0 {
			return
		}
		time.Sleep(500 * time.Millisecond)
	}
}

func newController(client kubernetes.Interface) (netpol.NetworkPolicyController, error) {
	config := options.NewKubeRouterConfig()
	config.EnableIPv4 = true
	config.UseNftablesForNetpol = true
	// No policy applies to this range. The default one would include the nodes, and so DNS and the bucket.
	config.ClusterIPCIDRs = []string{"10.96.0.0/16"}

	factory := informers.NewSharedInformerFactory(client, 0)
	objects := watches{
		pods:       factory.Core().V1().Pods().Informer(),
		namespaces: factory.Core().V1().Namespaces().Informer(),
		policies:   factory.Networking().V1().NetworkPolicies().Informer(),
	}
	factory.Start(nil)
	factory.WaitForCacheSync(nil)

	ranges, err := svcip.NewValidator(svcip.Config{ClusterIPCIDRs: config.ClusterIPCIDRs, EnableIPv4: true})
	if err != nil {
		return nil, err
	}
	tables, err := netpol.NewKnftablesInterfaces(context.Background(), config)
	if err != nil {
		return nil, err
	}
	return netpol.NewNetworkPolicyController(client, config, objects, &sync.Mutex{}, nil, nil, nil, ranges, tables)
}
