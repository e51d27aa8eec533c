package kube_test

import (
	"fmt"

	"github.com/fencelock/fencelock/kube"
)

// configMap stands for a type of the Kubernetes API, whose pointers all have these methods.
type configMap struct{ annotations map[string]string }

func (*configMap) GetName() string                      { return "plan" }
func (*configMap) GetResourceVersion() string           { return "4711" }
func (c *configMap) GetAnnotations() map[string]string  { return c.annotations }
func (c *configMap) SetAnnotations(a map[string]string) { c.annotations = a }

// Stamp the object after each read, and then update it with your client. Other writes need more;
// see docs/kubernetes.md#a-fence-for-objects.
func ExampleStamp() {
	plan := new(configMap) // as you have just read it
	fmt.Println(kube.Stamp(plan, 34), plan.GetAnnotations())

	// After the update, a former holder reads the object.
	fmt.Println(kube.Stamp(plan, 33))
	// Output:
	// <nil> map[fencelock.github.io/token:34]
	// fencelock: "plan": token 33 is stale, the fence admits 34 and above
}
