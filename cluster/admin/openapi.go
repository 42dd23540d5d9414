package admin

import (
	"cmp"
	"fmt"
	"net/http"
	"path"
	"reflect"
	"strings"

	"github.com/swaggest/jsonschema-go"
	"github.com/swaggest/openapi-go"
	"github.com/swaggest/openapi-go/openapi3"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// getOpenAPI describes the routes. The schemas come from the Go types that the handlers use.
func (s *Server) getOpenAPI(http.ResponseWriter, *http.Request) (any, error) {
	r := openapi3.NewReflector()
	r.Spec.Info.WithTitle("Sheepdog").WithVersion("1").
		WithDescription("Every node serves this API for the whole cluster. Sizes are bytes. Later releases may add fields to the responses.")
	r.Spec.SetHTTPBearerTokenSecurity("token", "", "A secure cluster requires https, and a user's token or client certificate.")
	r.Spec.Security = []map[string][]string{{"token": {}}, {}}
	r.DefaultOptions = append(r.DefaultOptions, jsonschema.ProcessWithoutTags, jsonschema.InterceptDefName(schemaName), jsonschema.InterceptProp(adjustField))
	for _, rt := range s.routes() {
		if err := rt.describe(r); err != nil {
			return nil, fmt.Errorf("describe %s: %w", rt.pattern, err)
		}
	}
	return r.Spec, nil
}

func (rt *route) describe(r *openapi3.Reflector) error {
	method, path, _ := strings.Cut(strings.TrimSuffix(rt.pattern, "{$}"), " ")
	op, err := r.NewOperationContext(method, path)
	if err != nil {
		return err
	}
	op.SetID(rt.id)
	op.SetSummary(rt.summary)
	op.(openapi3.OperationExposer).Operation().WithMapOfAnythingItem("x-role", rt.need.String())
	if rt.tenants {
		op.(openapi3.OperationExposer).Operation().WithMapOfAnythingItem("x-tenants", true)
	}
	op.(openapi3.OperationExposer).Operation().Parameters = rt.parameters(path)
	if rt.in != nil {
		op.AddReqStructure(rt.in, openapi.WithContentType("application/json"))
	}
	op.AddRespStructure(rt.out, openapi.WithHTTPStatus(http.StatusOK), openapi.WithContentType(cmp.Or(rt.media, "application/json")))
	op.AddRespStructure(manage.Error{}, func(u *openapi.ContentUnit) { u.IsDefault, u.Description = true, "The request failed" })
	if rt.conditional {
		op.AddRespStructure(manage.Error{}, func(u *openapi.ContentUnit) {
			u.HTTPStatus, u.Description = http.StatusPreconditionFailed, "If-Match does not hold, and nothing was changed; the code is changed"
		})
	}
	if err := r.AddOperation(op); err != nil {
		return err
	}
	if _, ok := rt.out.(manage.VDI); ok {
		etag := &openapi3.Header{Description: new("The field etag, in quotes"), Schema: textSchema()}
		answer := op.(openapi3.OperationExposer).Operation().Responses.MapOfResponseOrRefValues["200"]
		answer.Response.WithHeadersItem("ETag", openapi3.HeaderOrRef{Header: etag})
	}
	return nil
}

func textSchema() *openapi3.SchemaOrRef {
	return &openapi3.SchemaOrRef{Schema: new(openapi3.Schema).WithType(openapi3.SchemaTypeString)}
}

// parameters are the wildcards of the path, the route's query and its precondition.
func (rt *route) parameters(path string) (list []openapi3.ParameterOrRef) {
	text := textSchema()
	for part := range strings.SplitSeq(path, "/") {
		if name := strings.Trim(part, "{}"); name != part {
			list = append(list, openapi3.Parameter{Name: name, In: openapi3.ParameterInPath, Required: new(true), Schema: text}.ToParameterOrRef())
		}
	}
	for _, p := range rt.query {
		list = append(list, openapi3.Parameter{Name: p.name, In: openapi3.ParameterInQuery, Description: &p.help, Schema: text}.ToParameterOrRef())
	}
	if rt.conditional {
		list = append(list, openapi3.Parameter{Name: "If-Match", In: openapi3.ParameterInHeader, Description: new(ifMatchHelp), Schema: text}.ToParameterOrRef())
	}
	return list
}

// aliased has the API's names of the types that package manage takes from package health.
var aliased = map[string]string{
	"HealthAside": "Aside", "HealthCause": "Cause", "HealthException": "Exception",
	"HealthExpiry": "Expiry", "HealthForecast": "Forecast", "HealthTally": "Health",
	"HealthLoss": "Loss", "HealthMetadata": "Metadata", "HealthNoRoom": "NoRoom",
	"HealthSpare": "Rebuild", "HealthWeakness": "SecurityNote", "HealthLed": "ShardGroup",
	"HealthShare": "Share", "HealthShortage": "Shortage", "HealthSlowDrive": "SlowDrive",
	"HealthLimit": "SpaceLimit", "HealthSurvival": "Survival", "HealthWaiting": "Wait",
}

// schemaName names the API's own types without a prefix.
func schemaName(t reflect.Type, name string) string {
	if pkg := path.Base(t.PkgPath()); pkg == "admin" || pkg == "manage" || pkg == "monitor" {
		return t.Name()
	}
	return cmp.Or(aliased[name], name)
}

// adjustField tells the reflector what it cannot see in a field's type.
func adjustField(p jsonschema.InterceptPropParams) error {
	if !p.Processed {
		if internalCommand(p.Field) || p.Field.Tag.Get("path")+p.Field.Tag.Get("query") != "" { // see parameters
			return jsonschema.ErrSkipProperty
		}
		return nil
	}
	switch kind := p.Field.Type.Kind(); {
	case strings.HasSuffix(p.Field.Tag.Get("json"), ",string"):
		*p.PropertySchema = *new(jsonschema.Schema).WithType(jsonschema.String.Type())
	case p.PropertySchema.HasType(jsonschema.Integer) && kind != reflect.Int:
		p.PropertySchema.WithFormat("int64") // generated clients would take 32 bits
	}
	return nil
}

// internalCommand says whether f is a field of state.Command that /v1/propose refuses.
func internalCommand(f reflect.StructField) bool {
	var cmd state.Command
	v := reflect.ValueOf(&cmd).Elem().FieldByName(f.Name)
	if v.Kind() != reflect.Pointer || v.Type() != f.Type {
		return false
	}
	v.Set(reflect.New(f.Type.Elem()))
	kind, _ := cmd.Kind()
	return !kind.HTTP
}
