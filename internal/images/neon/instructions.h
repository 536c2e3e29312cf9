// These macros encode the instructions that Go's assembler lacks. Each is named after the mnemonic in
// Arm's manual and the arrangement of the result. The operands are vector register numbers in Go's
// order, with the destination last: FSUB_4S(1, 2, 3) is V3 = V2 - V1.
//
// The comment after each macro is the instruction in Arm's syntax. TestMacroEncodings checks it against a
// disassembler. To add an instruction, use its encoding with V0 for every operand.

// Instructions with one source.
#define UNARY(word, n, d) WORD $((word) | (n)<<5 | (d))

#define FCVTL2_2D(n, d) UNARY(0x4e617800, n, d) // fcvtl2 Vd.2d, Vn.4s
#define FCVTL_2D(n, d)  UNARY(0x0e617800, n, d) // fcvtl Vd.2d, Vn.2s
#define FCVTN2_8H(n, d) UNARY(0x4e216800, n, d) // fcvtn2 Vd.8h, Vn.4s
#define FCVTNU_4S(n, d) UNARY(0x6e21a800, n, d) // fcvtnu Vd.4s, Vn.4s
#define FCVTN_4H(n, d)  UNARY(0x0e216800, n, d) // fcvtn Vd.4h, Vn.4s
#define FCVTZS_2D(n, d) UNARY(0x4ee1b800, n, d) // fcvtzs Vd.2d, Vn.2d
#define FCVTZU_2D(n, d) UNARY(0x6ee1b800, n, d) // fcvtzu Vd.2d, Vn.2d
#define FCVTZU_4S(n, d) UNARY(0x6ea1b800, n, d) // fcvtzu Vd.4s, Vn.4s
#define FRINTM_2D(n, d) UNARY(0x4e619800, n, d) // frintm Vd.2d, Vn.2d
#define SCVTF_2D(n, d)  UNARY(0x4e61d800, n, d) // scvtf Vd.2d, Vn.2d
#define SCVTF_4S(n, d)  UNARY(0x4e21d800, n, d) // scvtf Vd.4s, Vn.4s
#define UCVTF_4S(n, d)  UNARY(0x6e21d800, n, d) // ucvtf Vd.4s, Vn.4s
#define UQXTN2_8H(n, d) UNARY(0x6e614800, n, d) // uqxtn2 Vd.8h, Vn.4s
#define UQXTN_4H(n, d)  UNARY(0x2e614800, n, d) // uqxtn Vd.4h, Vn.4s
#define UQXTN_8B(n, d)  UNARY(0x2e214800, n, d) // uqxtn Vd.8b, Vn.8h
#define XTN_8B(n, d)    UNARY(0x0e212800, n, d) // xtn Vd.8b, Vn.8h

// Instructions with two sources.
#define BINARY(word, m, n, d) UNARY((word) | (m)<<16, n, d)

#define CMHI_8H(m, n, d)    BINARY(0x6e603400, m, n, d) // cmhi Vd.8h, Vn.8h, Vm.8h
#define FADD_2D(m, n, d)    BINARY(0x4e60d400, m, n, d) // fadd Vd.2d, Vn.2d, Vm.2d
#define FADD_4S(m, n, d)    BINARY(0x4e20d400, m, n, d) // fadd Vd.4s, Vn.4s, Vm.4s
#define FCMGE_2D(m, n, d)   BINARY(0x6e60e400, m, n, d) // fcmge Vd.2d, Vn.2d, Vm.2d
#define FCMGT_2D(m, n, d)   BINARY(0x6ee0e400, m, n, d) // fcmgt Vd.2d, Vn.2d, Vm.2d
#define FDIV_4S(m, n, d)    BINARY(0x6e20fc00, m, n, d) // fdiv Vd.4s, Vn.4s, Vm.4s
#define FMUL_4S(m, n, d)    BINARY(0x6e20dc00, m, n, d) // fmul Vd.4s, Vn.4s, Vm.4s
#define FSUB_2D(m, n, d)    BINARY(0x4ee0d400, m, n, d) // fsub Vd.2d, Vn.2d, Vm.2d
#define FSUB_4S(m, n, d)    BINARY(0x4ea0d400, m, n, d) // fsub Vd.4s, Vn.4s, Vm.4s
#define MLA_4S(m, n, d)     BINARY(0x4ea09400, m, n, d) // mla Vd.4s, Vn.4s, Vm.4s
#define MLA_8H(m, n, d)     BINARY(0x4e609400, m, n, d) // mla Vd.8h, Vn.8h, Vm.8h
#define MUL_4S(m, n, d)     BINARY(0x4ea09c00, m, n, d) // mul Vd.4s, Vn.4s, Vm.4s
#define MUL_8H(m, n, d)     BINARY(0x4e609c00, m, n, d) // mul Vd.8h, Vn.8h, Vm.8h
#define SMAX_4S(m, n, d)    BINARY(0x4ea06400, m, n, d) // smax Vd.4s, Vn.4s, Vm.4s
#define SQDMULH_4S(m, n, d) BINARY(0x4ea0b400, m, n, d) // sqdmulh Vd.4s, Vn.4s, Vm.4s
#define SQDMULH_8H(m, n, d) BINARY(0x4e60b400, m, n, d) // sqdmulh Vd.8h, Vn.8h, Vm.8h
#define UABD_8H(m, n, d)    BINARY(0x6e607400, m, n, d) // uabd Vd.8h, Vn.8h, Vm.8h
#define UADDL2_8H(m, n, d)  BINARY(0x6e200000, m, n, d) // uaddl2 Vd.8h, Vn.16b, Vm.16b
#define UADDL_8H(m, n, d)   BINARY(0x2e200000, m, n, d) // uaddl Vd.8h, Vn.8b, Vm.8b
#define UMLAL2_4S(m, n, d)  BINARY(0x6e608000, m, n, d) // umlal2 Vd.4s, Vn.8h, Vm.8h
#define UMLAL_4S(m, n, d)   BINARY(0x2e608000, m, n, d) // umlal Vd.4s, Vn.4h, Vm.4h
#define UMULL2_4S(m, n, d)  BINARY(0x6e60c000, m, n, d) // umull2 Vd.4s, Vn.8h, Vm.8h
#define UMULL_4S(m, n, d)   BINARY(0x2e60c000, m, n, d) // umull Vd.4s, Vn.4h, Vm.4h
#define USHL_8H(m, n, d)    BINARY(0x6e604400, m, n, d) // ushl Vd.8h, Vn.8h, Vm.8h
#define USUBL2_4S(m, n, d)  BINARY(0x6e602000, m, n, d) // usubl2 Vd.4s, Vn.8h, Vm.8h
#define USUBL_4S(m, n, d)   BINARY(0x2e602000, m, n, d) // usubl Vd.4s, Vn.4h, Vm.4h

// Instructions whose second source is lane i of four.
#define BY_LANE(word, m, i, n, d) BINARY((word) | ((i)&1)<<21 | ((i)>>1)<<11, m, n, d)

#define MLA_4S_LANE(m, i, n, d) BY_LANE(0x6f800000, m, i, n, d) // mla Vd.4s, Vn.4s, Vm.s[i]

// Instructions that shift right by s. A single field encodes both s and the result's lane width.
#define SHIFT(word, bits, s, n, d) UNARY((word) | (2*(bits)-(s))<<16, n, d)

#define RSHRN2_16B(s, n, d)     SHIFT(0x4f008c00, 8, s, n, d)  // rshrn2 Vd.16b, Vn.8h, #s
#define RSHRN2_8H(s, n, d)      SHIFT(0x4f008c00, 16, s, n, d) // rshrn2 Vd.8h, Vn.4s, #s
#define RSHRN_4H(s, n, d)       SHIFT(0x0f008c00, 16, s, n, d) // rshrn Vd.4h, Vn.4s, #s
#define RSHRN_8B(s, n, d)       SHIFT(0x0f008c00, 8, s, n, d)  // rshrn Vd.8b, Vn.8h, #s
#define SQRSHRUN2_16B(s, n, d)  SHIFT(0x6f008c00, 8, s, n, d)  // sqrshrun2 Vd.16b, Vn.8h, #s
#define SQRSHRUN_8B(s, n, d)    SHIFT(0x2f008c00, 8, s, n, d)  // sqrshrun Vd.8b, Vn.8h, #s
#define UCVTF_4S_FIXED(s, n, d) SHIFT(0x6f00e400, 32, s, n, d) // ucvtf Vd.4s, Vn.4s, #s
#define URSHR_8H(s, n, d)       SHIFT(0x6f002400, 16, s, n, d) // urshr Vd.8h, Vn.8h, #s
#define URSRA_8H(s, n, d)       SHIFT(0x6f003400, 16, s, n, d) // ursra Vd.8h, Vn.8h, #s
